"""The sandbox's objects and branches."""
