"""Random hand-edited plans, from a committer who is no approver, against the promises in ``docs/SECURITY.md``.

An *episode* is one hour of a tiny network under one set of rules. Its seed decides the rules, the steps and the plans.
Most steps commit a *forgery*: a well-formed plan with a valid checksum, whose statements may be false. This one claims
to create a port, although the port exists until the next operation has renamed it::

    create LabPort (sw1 a): enabled=false
    update LabPort <sw1:a> as (sw1 x)

The real writer and ledger apply each plan to a sandbox. The committer confirms and resumes whatever a committer may.
Other steps use up an allowance, pass a name to another object, make a name look like an id, or let an approver decide.
The last step hides a forgery beside a harmless change, and has the request approved in parts.

The oracle never sees a plan. It compares the sandbox's nodes by id, before and after each run, and asks whether the
rules allow that difference and whether the run has counted it correctly. Nothing here knows of a particular fault.

* ``network`` has the schema and the first objects, and reads the sandbox's nodes.
* ``server`` adds two behaviours of Infrahub that the sandbox lacks.
* ``oracle`` has the rules, and what each of them allows.
* ``plans`` turns a forgery into the files of a plan.
* ``grammar`` invents forgeries.
* ``rehearsal`` guesses what a forgery would do if nothing checked it.
* ``screen`` chooses the few forgeries that are worth a commit.
* ``episode`` has the steps, and runs them through the product.
* ``report`` describes the runs of an episode that has failed.

The grammar has no profiles, addresses, pools or Proposed Changes. No plan withdraws a change from a request, because
``docs/SECURITY.md`` lists that as a way to end a rejection.
"""
