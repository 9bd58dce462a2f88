"""The writer, which applies committed plans to a destination and records every outcome in the ledger.

A command passes through these modules in order: ``worker`` waits for it, ``writer`` claims the ``lease``, ``run``
takes the plan through ``admission``, and ``apply`` sends its operations and appends their outcomes to the ``log``. A
plan that is proposed takes the way through ``delivery``.

These terms recur here, and in ``ledger.store`` and ``ledger.projections``:

binding, position
    An Infrahub server and a branch, and the number of an event in that binding's log.
lease, epoch, fenced
    The right to write to a binding for some seconds, and the number of its claim. The database refuses, or *fences*,
    a writer whose epoch is not the latest.
run, ordinal, attempt, outcome
    The applying of one plan, the index of an operation in it, one try at that operation, and the event about its
    result: applied, skipped, failed (proven to have written nothing) or unknown.
marker, in doubt, settle period
    The record that an operation is in flight. If its outcome is unknown, the operation is in doubt, and no write is
    sent for a while, because Infrahub may still be working on that one.
check, effect
    The read that follows the settle period, in ``recovery``, and what it finds: seen, not seen or unclear.
stale, fresh
    A plan is stale once its source has applied a later one, and fresh while the destination has what it observed.
hold, request, remainder
    A reason why a plan waits, the event that asks for a decision, and the new run that goes on waiting after some
    changes were rejected or withdrawn.
delivery, proposal
    Applying a plan to a branch of its own, and the Proposed Change that follows.
"""
