"""Apply committed plans to a destination, and record every outcome in the ledger.

A command, such as a request to apply a plan, goes through these modules in order:

1. ``worker`` waits for the command.
2. ``writer`` acquires the exclusive right to write, and ``lease`` keeps renewing that right.
3. ``run`` verifies the plan with the checks in ``admission``.
4. ``apply`` sends the plan's operations as far as ``guard`` permits, and ``log`` records their outcomes.

If a plan needs a Proposed Change in Infrahub, ``delivery`` applies the plan to a new branch instead.

This package, ``ledger.store`` and ``ledger.projections`` use the following terms:

- A *binding* is an Infrahub server and a branch. Each binding has its own log of events. An event's *position* is its
  number in that log.
- A *lease* is the exclusive right to write to a binding for a limited time. Each new lease has a higher number, called
  its *epoch*. The database refuses (*fences*) a writer whose epoch is out of date.
- A *run* is the execution of one plan. An *ordinal* is the index of an operation in the plan.
- An *attempt* is one try at an operation. Its *outcome* is applied, skipped, failed (proven to have written nothing) or
  unknown.
- A *marker* is a database record which says that an operation is in flight.
- An operation with an unknown outcome is *in doubt*. Infrahub may still be processing the operation, so the writer
  pauses for a *settle period*.
- After the settle period, ``recovery`` *checks* the write by reading the object. The write's *effect* is recorded as
  seen, not seen or unclear.
- A plan is *stale* once a later plan from the same source has been applied. A separate check tests whether a plan is
  *fresh*, which means that Infrahub still has the values that the planner saw.
- A *hold* is a reason why a plan must wait for a person. A *request* is the event that asks for the decision.
- If some changes of a waiting plan are approved, rejected or withdrawn, the other changes keep waiting as a new run,
  the *remainder*.
- *Delivery* applies a plan to a new branch. The *proposal* is the Proposed Change for that branch.
"""
