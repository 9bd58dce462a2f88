"""Report who changed what, when and why.

The ``object_history`` module reports on one object, and ``changes`` on a period. Read those two first.
"""
