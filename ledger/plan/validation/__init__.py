"""Validation of operations against a destination schema."""
