"""Declarative documents: reading, checking and compiling them into plans."""
