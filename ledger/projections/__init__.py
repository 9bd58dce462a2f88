"""Projections: read models that can be rebuilt from the events at any time (G9)."""
