"""Use cases about which source owns what."""
