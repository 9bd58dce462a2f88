"""Errors of the embedded PostgreSQL server."""

from __future__ import annotations

from ledger.core.errors import ApplyLedgerError


class EmbeddedServerError(ApplyLedgerError):
    """The embedded database could not be started or stopped."""


class BinariesError(EmbeddedServerError):
    """The PostgreSQL binaries are missing or inaccessible."""


class DataFolderError(EmbeddedServerError):
    """The data folder of the embedded database cannot be used."""


class MajorVersionMismatchError(EmbeddedServerError):
    """The data folder was created by a different major version of PostgreSQL."""


class ServerStartError(EmbeddedServerError):
    """The server did not accept connections in time."""
