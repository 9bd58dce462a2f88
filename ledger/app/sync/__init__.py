"""Syncs, which plan, commit and wait in one pass. Start with ``passes``."""
