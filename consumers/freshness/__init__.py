"""Comparison of a plan with the current state of its destination."""
