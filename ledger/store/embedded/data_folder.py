"""The data folder of the embedded database.

::

    <folder>/                owned by the invoking user; mode 0711 for root, otherwise 0700
        apply-ledger.json    identifies the folder
        credentials.json     a random password for each role; mode 0600
        owner.lock           held while the server is started or stopped
        data/                PGDATA; private to the server account
        socket/              socket directory; private to the server account
        programs/            a copy of the binaries, if the server account cannot access the originals
        server.log
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import struct
from dataclasses import dataclass
from pathlib import Path

from ledger.store.embedded.errors import (
    DataFolderError,
)
from ledger.store.embedded.system_account import ServerAccount

ROLES = ("admin", "writer", "projector", "reader")
_MARKER = "apply-ledger.json"
_CREDENTIALS = "credentials.json"
_MARKER_DOCUMENT = {"contents": "embedded database of apply-ledger", "layout": 1}

_CONTROL = struct.Struct("=QIIi")
"""The ``pg_control`` header: system identifier, control version, catalog version and state."""

_SHUT_DOWN = (1, 2)
"""The states ``DB_SHUTDOWNED`` and ``DB_SHUTDOWNED_IN_RECOVERY``."""


@dataclass(frozen=True, slots=True)
class DataFolder:
    """The folder of one embedded database."""

    path: Path

    @property
    def lock(self) -> Path:
        """The lock file for starting and stopping the server."""
        return self.path / "owner.lock"

    @property
    def data(self) -> Path:
        """The cluster's data directory."""
        return self.path / "data"

    @property
    def programs(self) -> Path:
        """The directory for copied binaries."""
        return self.path / "programs"

    @property
    def log(self) -> Path:
        """The server's log."""
        return self.path / "server.log"

    @property
    def credentials_file(self) -> Path:
        """The file with the role passwords."""
        return self.path / _CREDENTIALS

    def is_managed(self) -> bool:
        """Return whether apply-ledger created this folder."""
        try:
            return bool(json.loads((self.path / _MARKER).read_text(encoding="utf-8")) == _MARKER_DOCUMENT)
        except (OSError, ValueError):
            return False

    def read_major_version(self) -> int | None:
        """Return the cluster's major version, or None if there is no cluster."""
        try:
            return int((self.data / "PG_VERSION").read_text(encoding="utf-8"))
        except (FileNotFoundError, ValueError):
            return None

    def was_shut_down(self) -> bool:
        """Return whether ``pg_control`` records a clean shutdown."""
        try:
            header = (self.data / "global" / "pg_control").read_bytes()[: _CONTROL.size]
        except OSError:
            return False
        return len(header) == _CONTROL.size and _CONTROL.unpack(header)[3] in _SHUT_DOWN

    def prepare(self, account: ServerAccount) -> None:
        """Create the folder, or validate an existing one.

        Raises:
            DataFolderError: It has another owner or unrelated content, is not writable, or ``account`` cannot enter it.
        """
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as exc:
            raise self._write_error(exc.strerror or type(exc).__name__) from exc
        self.check_ownership()
        current_user = ServerAccount(name="self", uid=os.geteuid(), gid=os.getegid())
        try:
            current_user.write_private(self.path / _MARKER, json.dumps(_MARKER_DOCUMENT) + "\n")
            self.path.chmod(0o711 if account.uid != current_user.uid else 0o700)
        except OSError as exc:
            raise self._write_error(exc.strerror or type(exc).__name__) from exc
        if not account.can_enter(self.path):
            raise DataFolderError(
                f"Account {account.name!r} cannot enter the data folder {self.path}.",
                checked=f"access to {self.path}",
                expected="execute permission on all parent directories",
                found="an inaccessible parent directory",
                next_action="choose another data folder, such as /var/lib/apply-ledger, or run as an ordinary user",
            )

    def check_ownership(self) -> None:
        """Raise ``DataFolderError`` unless the folder belongs to this user and is empty or managed by apply-ledger."""
        try:
            owner = self.path.stat().st_uid
            names = sorted(entry.name for entry in self.path.iterdir() if not entry.name.startswith(".new-"))
        except PermissionError as exc:
            raise self._ownership_error("an unreadable folder") from exc
        except NotADirectoryError as exc:
            raise self._ownership_error("a file") from exc
        if owner != os.geteuid():
            raise self._ownership_error(f"a folder owned by user ID {owner}")
        if names and not self.is_managed():
            raise self._ownership_error(f"an unrelated folder that contains {', '.join(names[:3])}")

    def remove_leftovers(self) -> None:
        """Clean up after an interrupted ``initdb`` or copy. The caller must hold the lock."""
        for pattern in (".initdb-*", "programs/.copy-*"):
            for path in self.path.glob(pattern):
                shutil.rmtree(path, ignore_errors=True)

    def load_credentials(self) -> dict[str, str]:
        """Return the password of each role, generating them if there is no cluster yet.

        Raises:
            DataFolderError: The cluster exists, but its credentials file is unreadable.
        """
        path = self.credentials_file
        if not path.exists() and self.read_major_version() is None:
            generated = {role: secrets.token_urlsafe(32) for role in ROLES}
            current_user = ServerAccount(name="self", uid=os.geteuid(), gid=os.getegid())
            current_user.write_private(path, json.dumps(generated) + "\n")
        try:
            stored = json.loads(path.read_text(encoding="utf-8"))
            return {role: str(stored[role]) for role in ROLES}
        except (OSError, ValueError, KeyError, TypeError) as exc:
            raise DataFolderError(
                f"Credentials file {path} is missing or invalid.",
                checked="the embedded database's credentials",
                expected=f"a JSON object with {', '.join(ROLES)}",
                found=type(exc).__name__,
                next_action="restore that file from the backup of the data folder",
            ) from exc

    def _ownership_error(self, found: str) -> DataFolderError:
        return DataFolderError(
            f"Cannot use {self.path} as the data folder: it is {found}.",
            checked=f"the data folder {self.path}",
            expected="an empty folder, or one that apply-ledger created for this user",
            found=found,
            next_action="choose another folder",
        )

    def _write_error(self, found: str) -> DataFolderError:
        return DataFolderError(
            f"Cannot write to the data folder {self.path}: {found}.",
            checked=f"the data folder {self.path}",
            expected="a writable folder",
            found=found,
            next_action="choose another folder, or set APPLY_LEDGER_DSN to another PostgreSQL",
        )
