"""Extraction of source and destination objects."""
