"""The planner compares what a source wants with what the destination has, and saves the difference as a plan.

It never writes to the destination. Start with ``pipeline``, which calls the stages in order, and ``model``, which has
the types that they pass on. ``sync`` and ``document`` are the entry points, and ``extract`` reads both sides
for them.
"""
