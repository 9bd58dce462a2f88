"""Contract cases, which run unchanged against the sandbox and a real Infrahub.

A case's function name is its key in the recording. "[haz]" marks behavior that is hazardous for a client.
"""
