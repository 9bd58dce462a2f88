"""Define and validate the configuration of a sync. :mod:`producers.config_loader` loads it from a file."""
