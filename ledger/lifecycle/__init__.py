"""Model what happens to a plan after it is committed.

The models and rules in this package do not use the database. These are the main modules:

- ``run`` defines the model of a run, which is the execution of one plan.
- ``run_fold`` computes the state of a run from the run's events.
- ``credits`` lists the people who are behind a run.
- ``approval_rules`` finds the changes that require approval.
- ``approvals`` tracks a run's request for approval, and ``proposals`` tracks a run's Proposed Change in Infrahub.
- ``held_changes`` lets a later sync recognise changes that are waiting for approval or were rejected.
- ``retries`` decides when a sync retries a failed write.
- ``sync_status`` defines the status of a sync, and ``sync_health`` derives its state from its last pass and its runs.
"""
