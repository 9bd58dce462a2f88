"""Tests that plant secrets and search all output and stored data for them (G12)."""
