"""The scheduler of a worker, which runs the passes of ``[[sync]]`` entries."""
