"""The first stage of planning: read the source and the destination into records. Start with ``loading``."""
