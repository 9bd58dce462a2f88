"""Audit use cases: verify the ledger, query its history and produce evidence."""
