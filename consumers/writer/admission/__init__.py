"""Checks that run before the first write."""
