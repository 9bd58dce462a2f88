"""Fuzz tests: malformed artifacts and responses must raise a known error and never crash."""
