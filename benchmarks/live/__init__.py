"""Comparison with infrahub-sync on a real Infrahub."""
