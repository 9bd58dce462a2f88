"""Plan records and their encoding."""
