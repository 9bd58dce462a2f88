"""Report who changed what, when and why.

The ``object_history`` module reports on one object, and ``timeline`` on a period. Read those two first.
"""
