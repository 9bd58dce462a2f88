"""Run directories and plan commits."""
