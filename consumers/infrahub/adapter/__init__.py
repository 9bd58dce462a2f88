"""Reading and writing Infrahub objects."""
