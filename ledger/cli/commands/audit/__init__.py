"""The commands that inspect and verify the ledger."""
