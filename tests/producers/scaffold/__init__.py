"""``apply-ledger init``, and the report that ``doctor`` shares with it."""
