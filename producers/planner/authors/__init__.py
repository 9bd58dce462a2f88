"""Identifies the people who made each change in the source (ADR 0054).

``source_edits`` reads the source's change log. ``row_history`` finds the log entries that produced a planned value.
"""
