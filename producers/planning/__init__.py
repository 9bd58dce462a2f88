"""Plan creation, end to end."""
