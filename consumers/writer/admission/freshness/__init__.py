"""Freshness: the check that the destination is still as the plan observed it (ADR 0008).

``monitor`` decides when to check. ``writes`` compares the creates and updates with the destination, and ``deletes`` the
deletes. ``names`` is for an approver: it finds objects that have another name than the review shows.
"""
