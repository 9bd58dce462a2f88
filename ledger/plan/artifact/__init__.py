"""Writing, reading and verifying plan artifacts."""
