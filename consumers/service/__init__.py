"""The worker process: writers, intake and relay, with metrics and health checks."""
