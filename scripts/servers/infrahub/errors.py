"""Errors of the Infrahub launcher."""

from __future__ import annotations


class LiveServerError(RuntimeError):
    """The server could not be installed, started or reached."""
