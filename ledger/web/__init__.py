"""The HTTP API and the dashboard, which ``apply-ledger serve`` runs."""
