"""Sync configuration."""
