"""Which source owns each field, and the rules that the planner, the writer and the projection share."""
