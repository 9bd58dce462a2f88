"""Installation settings."""
