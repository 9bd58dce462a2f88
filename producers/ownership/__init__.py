"""Planning beside other sources: conflicts, shared peer sets, and the claims that a plan records."""
