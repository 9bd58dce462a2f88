"""What becomes of a committed plan. These models and rules need no database.

``run`` is the model of a run, and ``run_fold`` computes it from events, with its ``approvals`` and ``proposals``.
``approval_rules`` finds the changes that need a decision. ``held_changes`` and ``retries`` tell a later pass which
changes wait, were rejected or have failed.
"""
