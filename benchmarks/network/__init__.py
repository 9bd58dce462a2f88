"""A network of any size that three sources describe."""
