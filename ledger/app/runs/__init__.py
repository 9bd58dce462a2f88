"""Committing plans, deciding on them and following their runs.

``submit`` stores a command, and ``execution`` waits for its run. If no worker serves the destination, ``local_writer``
applies it in this process. ``decisions`` approves or rejects a plan that waits.
"""
