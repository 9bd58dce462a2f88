"""The use cases in which a person decides which source owns a value.

``conflicts`` lists the fields on which sources disagree, and ``resolve`` records which value a person has chosen.
``transfer`` passes a source's claims to another source, or releases them. The rules are in :mod:`ledger.ownership`.
"""
