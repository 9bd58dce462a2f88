"""The use cases in which a person decides which source owns a value.

* ``conflicts`` lists the fields on which sources disagree.
* ``resolve`` records the value that a person has chosen in a conflict.
* ``transfer`` moves ownership from one source to another, or releases a source's ownership.

The ownership rules themselves are in :mod:`ledger.ownership`.
"""
