"""Components that receive plan commits and apply them to their destinations."""
