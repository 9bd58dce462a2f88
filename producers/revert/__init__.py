"""The inverse plan of a run."""
