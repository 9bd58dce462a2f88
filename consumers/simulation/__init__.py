"""Dry runs and restore tests, which record nothing."""
