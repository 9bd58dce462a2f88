"""Errors and value types shared by all packages."""
