"""Seeded random histories, simulated months, and crashes of real processes."""
