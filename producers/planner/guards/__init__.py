"""Hold the changes that are valid, but that a person must confirm (ADR 0035).

Each such check is called a *guard*. It compares the plan with the ledger's records, and keeps no state of its own.

* ``table`` lists every guard with the option that waives it, so start reading there.
* ``stages`` defines when a guard can run, and what it sees then.
* ``targets`` finds the changes that belong to the rows and nodes which guards have flagged.

Most other modules contain guards. These only collect evidence for them:

* ``name_doubts``, ``serial_doubts`` and ``retired`` find the doubts that ``doubted_changes`` asks about.
* ``losses`` finds the objects and values that a plan loses.
* ``fingerprints`` detects changed settings.
* ``mentions`` finds the objects that have no row of their own.
* ``protected_fields`` counts the changes under an approval rule on a field.
* ``children`` extends the hold on a delete to the parts of its object.

``ledger/plan/holds.py`` has the steps for adding a guard.
"""
