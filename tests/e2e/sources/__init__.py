"""Syncs from a real NetBox and Nautobot to a real Infrahub."""
