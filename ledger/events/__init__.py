"""Define the events that the ledger records, and the hash chain that makes changes to them detectable."""
