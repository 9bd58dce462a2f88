"""The model of a sync configuration, and its checks. :mod:`producers.config_loader` reads one from a file."""
