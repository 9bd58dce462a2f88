"""The contract cases: what a real Infrahub does, in short sequences of requests.

The docstring of a case states the behavior. ``[haz]`` marks one that could damage data if the client ignored it.
"""
