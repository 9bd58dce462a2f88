"""Rendering a saved plan for review, on a terminal or as JSON."""
