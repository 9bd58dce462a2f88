"""Recover from a write whose outcome is unknown, for example because the response was lost (ADR 0046).

- ``checks`` decides when to read the object from Infrahub, and records the result.
- ``comparison`` compares the object with the plan to see whether the write took effect.
- ``outages`` lets a worker resume a run that an outage interrupted.
"""
