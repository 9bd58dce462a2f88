"""Checks against a real NetBox and Nautobot: see ``make live-sources``."""
