"""Ledger events and their hash chain."""
