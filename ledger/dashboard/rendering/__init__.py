"""Template rendering and view models."""
