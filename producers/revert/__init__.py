"""A revert is the plan that undoes a run. It skips whatever has changed since, and says so.

Suppose that a run created the site ams, and moved the device sw1 there from lon. These modules take turns:

============  =======================================================================================================
``changes``   reads from the ledger what the run did: ams was created, and sw1 has gained ams and lost lon.
``deletes``   decides that ams can be deleted, because nobody has edited or used it since.
``inverse``   decides that sw1 returns to lon, because it is still in ams.
``claims``    gives the source its earlier claim on sw1.
``report``    lists what is skipped.
============  =======================================================================================================

``planning`` calls them, ``model`` has the types that they share, and ``ownership`` tells who owned what, and when.
"""
