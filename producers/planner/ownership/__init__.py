"""Decide which values a source may write, given the values from other sources and the manual edits in Infrahub.

Start reading with ``resolution``, which combines four modules:

* ``desired`` builds the state that the source wants for each object.
* ``conflicts`` removes the values that must not overwrite another source's values.
* ``kept_keys`` keeps an object's current name if the source may not rename the object.
* ``kept_links`` keeps the links that the source may not remove.

The result is then compared with Infrahub. ``edits`` finds the differences that are manual edits, with the evidence from
``origins``. ``drift`` keeps or reports those edits.

A *claim* is the ledger's record of the values that a source has given an object. The planner's ``claim_index`` contains
the existing claims, and ``claims`` computes how the plan changes them. ``agreed`` finds the fields that get a new
baseline without a write.
"""
