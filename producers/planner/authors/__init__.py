"""Name the people who made each change in the source (ADR 0054).

``source_edits`` reads the source's change log, and ``row_history`` finds the entries that have led to a value.
"""
