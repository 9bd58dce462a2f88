"""Commit plans, approve or reject them, and monitor their runs.

* ``submit`` queues a command, such as the commit of a plan.
* ``execution`` waits for the resulting run.
* ``local_writer`` applies the plan in the current process if no worker is running for the destination.
* ``decisions`` approves or rejects a plan that is waiting for a decision.
* ``rejections`` names the objects that a rejection keeps.
"""
