"""Approvals: which plans need one, how plans are compared, and the state of a request (ADR 0032)."""
