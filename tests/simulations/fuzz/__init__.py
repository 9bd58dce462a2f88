"""Short random histories of ordinary edits, checked against the rows of the sources.

A *history* is what happens to one site in three days. This one deletes a switch, and a person says no::

    delete 100 10; pass east; reject

The source ``east`` loses row 10 with its ports, and keeps its two cables with one end each, as NetBox does. The real
planner and writer then sync a sandbox Infrahub. Nothing here predicts what they plan or hold. The checks only compare
Infrahub with the rows, with what it had before the step, and with the review that the person saw. Here, the switch must
still have its cables. A later approval may delete it only for the sake of another removal, and must say who kept it.

After the last step, the person lifts and approves everything. Infrahub must then equal the rows, the ledger must
equal Infrahub, and a revert must undo the last run. No sync may repeat that run until the person approves.

A pass costs little more for 15 sites than for one. So each seed has 15 histories, which share their passes and
decisions. If a check fails, the site is run alone, and every step that the failure does not need is left out.

With an even seed, cables can be deleted without approval. Every fifth seed has several questions at once: edits and
deletes wait side by side, and renames follow the edits that were kept. Half of the other seeds (2, 3, 6, 7 and so on)
are about kept objects: the approver keeps something, and the source later removes its parent, its neighbour or one of
its parts. In 13, 21, 29 and so on, both sources add what may be the same switch, and both requests wait. The rest are
ordinary days, on which the person also approves single changes of a request. Of these, 1, 9, 17 and so on have an
approval rule on serial numbers. With any seed, the person may answer only one of a source's requests. Apart from the
approval rules and ``max_deletes``, the syncs have the default settings.

* ``inventory`` has the rows of a site, and the edits that people make to them.
* ``manual_edits`` has the edits that people make in Infrahub instead.
* ``nodes`` has what Infrahub holds, in forms that can be compared with the rows.
* ``manual_work`` records what people have entered there, and which of their edits they have kept.
* ``steps`` invents the histories of a seed.
* ``trial`` runs them through the product.
* ``reviews`` reads what a request shows.
* ``questions`` tells which changes may share a request, and which edits need no second question.
* ``parts`` compares the parts of a request with the whole, and with what was selected.
* ``serials`` records which serial numbers have changed without an approver.
* ``twins`` finds the switches that may duplicate one of the other source.
* ``checks`` has what must hold, and every exception to that.
* ``campaign`` is ``make fuzz``. It shrinks and repeats failures.

``small_world`` is a separate check, which tries every short history of three switches instead of random ones.

In both, ``tests.support.skipped_claims`` compares every claim that the planner skips the long way too.
"""
