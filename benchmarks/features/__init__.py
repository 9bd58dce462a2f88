"""Every feature through each interface, at two sizes, and against another version."""
