"""Comparison of records and ordering of operations."""
