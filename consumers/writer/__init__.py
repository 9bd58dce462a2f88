"""The single writer of a binding."""
