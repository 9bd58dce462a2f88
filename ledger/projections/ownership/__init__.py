"""The ownership projection, which is folded from events and stored plans (ADR 0026)."""
