"""Checks against a real NetBox and Nautobot: see ``scripts/live.sh sources``."""
