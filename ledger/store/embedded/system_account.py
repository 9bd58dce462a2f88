"""The system account that runs the server. PostgreSQL refuses to run as root."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tenacity import retry, retry_if_result, stop_after_delay, wait_fixed

from ledger.store.embedded.errors import EmbeddedServerError

ACCOUNT_NAME = "apply-ledger"


@dataclass(frozen=True, slots=True)
class ServerAccount:
    """A system account that is not root."""

    name: str
    uid: int
    gid: int

    def take_ownership(self, path: Path, *, mode: int) -> None:
        """Set the owner of ``path`` to this account and its permissions to ``mode``.

        Raises:
            OSError: ``path`` is a symbolic link, or the change is not permitted.
        """
        handle = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
        try:
            os.fchmod(handle, mode)
            os.fchown(handle, self.uid, self.gid)
        finally:
            os.close(handle)

    def write_private(self, path: Path, text: str) -> None:
        """Atomically write a file that only this account can read.

        Renaming a temporary file also avoids following a symbolic link at ``path``.
        """
        handle, temp_path = tempfile.mkstemp(prefix=".new-", dir=path.parent)
        try:
            with os.fdopen(handle, "w", encoding="utf-8") as stream:
                os.fchmod(stream.fileno(), 0o600)
                if os.geteuid() != self.uid:
                    os.fchown(stream.fileno(), self.uid, self.gid)
                stream.write(text)
                stream.flush()
                os.fsync(stream.fileno())
            Path(temp_path).replace(path)
        except BaseException:  # Do not leave a partial secret behind.
            Path(temp_path).unlink(missing_ok=True)
            raise

    def can_enter(self, folder: Path) -> bool:
        """Return whether this account can change into ``folder``."""
        result = subprocess.run(
            ["/bin/sh", "-c", 'cd -- "$0"', str(folder)],
            check=False,
            capture_output=True,
            timeout=30,
            cwd="/",
            **self.get_subprocess_options(),
        )
        return result.returncode == 0

    def get_subprocess_options(self) -> dict[str, Any]:
        """Return :func:`subprocess.run` arguments that switch to this account and drop root's groups."""
        if os.geteuid() == self.uid:
            return {}
        return {"user": self.uid, "group": self.gid, "extra_groups": []}


def get_server_account() -> ServerAccount:
    """Return the current user's account or, for root, a dedicated account that is created on demand.

    Raises:
        EmbeddedServerError: The dedicated account could not be created.
    """
    if os.geteuid() != 0:
        return ServerAccount(name=str(os.geteuid()), uid=os.geteuid(), gid=os.getegid())
    account = _find_account(ACCOUNT_NAME) or _create_account(ACCOUNT_NAME)
    if account is None or account.uid == 0:
        raise EmbeddedServerError(
            f"The embedded database needs an unprivileged account named {ACCOUNT_NAME!r} when started as root.",
            checked="the server account",
            expected="an unprivileged account",
            found="no account, and useradd failed" if account is None else "user ID 0",
            next_action=(
                f"create it with 'useradd --system --user-group {ACCOUNT_NAME}', run as an ordinary user, or set"
                " APPLY_LEDGER_DSN to another PostgreSQL"
            ),
        )
    return account


def _find_account(name: str) -> ServerAccount | None:
    try:
        entry = pwd.getpwnam(name)
    except KeyError:
        return None
    return ServerAccount(name=name, uid=entry.pw_uid, gid=entry.pw_gid)


# Retry because another process may have locked /etc/passwd to add the same account.
@retry(
    stop=stop_after_delay(10),
    wait=wait_fixed(0.2),
    retry=retry_if_result(lambda account: account is None),
    retry_error_callback=lambda _: None,
)
def _create_account(name: str) -> ServerAccount | None:
    program = shutil.which("useradd", path="/usr/sbin:/sbin:/usr/bin:/bin")
    if program is None:
        return None
    subprocess.run(
        [program, "--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin", name],
        check=False,
        capture_output=True,
        timeout=30,
    )
    return _find_account(name)
