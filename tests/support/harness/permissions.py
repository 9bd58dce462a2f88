"""Make a folder inaccessible, even if the tests run as root."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_NOBODY = 65534


@contextmanager
def deny_access(folder: Path) -> Iterator[None]:
    """Refuse entry to a folder. Root also loses its other private folders, so use paths from the current folder."""
    user = os.geteuid()
    folder.chmod(0o000)
    if user == 0:
        os.seteuid(_NOBODY)
    try:
        yield
    finally:
        os.seteuid(user)
        folder.chmod(0o755)
