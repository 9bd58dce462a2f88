"""This package plans a *revert*, which undoes an earlier run.

A revert skips anything that has changed since the run, and reports what it has skipped.

Suppose that a run created the site ams, and moved the device sw1 from the site lon to ams. The revert is planned in
these steps:

1. ``changes`` reads the run's changes from the ledger: ams was created, and sw1 moved from lon to ams.
2. ``deletes`` decides that ams can be deleted, because nobody has edited or used the site since the run.
3. ``inverse`` decides to move sw1 back to lon, because sw1 is still in ams.
4. ``claims`` restores the ledger's record of the values that the source supplied for sw1 before the run.
5. ``report`` lists the changes that cannot be undone.

``planning`` runs these steps, and ``model`` defines their shared types. ``ownership`` looks up the past and present
owners of each field. ``reading`` decides which objects are read from Infrahub.

A *partial revert* undoes only some changes, such as those of one ticket. After step 1, ``selection`` takes the other
changes out of the run, and ``rewind`` does the same for the ownership. The remaining steps work as before.
"""
