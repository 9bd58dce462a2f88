"""Read a source, compare it with Infrahub, save the differences as a plan, and submit that plan to be applied."""
