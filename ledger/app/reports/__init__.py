"""Reports based on the ledger: change history, manual edits, destination status and audit evidence."""
