"""PostgreSQL storage for the ledger. No other package runs SQL against it."""
