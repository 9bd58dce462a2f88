"""The HTTP API: queries, commands and event streams."""
