"""A scenario on a complete Infrahub."""
