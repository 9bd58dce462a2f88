"""Shared options and terminal output."""
