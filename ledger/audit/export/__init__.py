"""Ledger exports, which can be queried and verified without the database."""
