"""Planning: read a source, compare it with the destination, and save and commit the plan."""
