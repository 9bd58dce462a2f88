"""The services that make and review plans."""
