"""The writer's lease, run state and event recording."""
