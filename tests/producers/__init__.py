"""Reading sources, and making plans from their rows."""
