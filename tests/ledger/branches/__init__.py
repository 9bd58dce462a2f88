"""Branches that people create, merge, rebase and delete."""
