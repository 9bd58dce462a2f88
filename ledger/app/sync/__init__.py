"""Run syncs, and manage their schedules and status.

One execution of a sync is called a *pass*. A pass creates a plan, commits the plan and waits for the result. Read the
``passes`` module first.
"""
