"""A running installation with three things to decide: ``make dashboard``."""
