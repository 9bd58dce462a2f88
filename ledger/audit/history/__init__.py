"""Object history, blame and state at a position."""
