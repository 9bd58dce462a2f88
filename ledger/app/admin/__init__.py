"""Administration of an installation: the database, health checks, freezes and recovery from lost events."""
