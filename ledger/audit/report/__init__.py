"""Produce the audit report. The ``render`` module writes it, and the other modules each collect one of its parts."""
