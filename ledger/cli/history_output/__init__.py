"""Print the tables of the commands ``history`` and ``blame``."""
