"""Demos on real inventories: ``make demo``, ``make dashboard`` and ``make demo-kafka``."""
