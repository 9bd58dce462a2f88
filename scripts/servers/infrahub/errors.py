"""Errors of the Infrahub launcher."""


class LiveServerError(RuntimeError):
    """The server could not be installed, started or reached."""
