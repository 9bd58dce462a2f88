"""Run directories in an object store, at ``s3://bucket/prefix/<sync name>/<run id>/``.

A commit uploads the run with its manifest last. The writer downloads it into a temporary directory and reads only that
copy, so later changes in the store have no effect (G1).

Credentials come from the standard AWS sources, such as ``AWS_ACCESS_KEY_ID`` and ``AWS_PROFILE``.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.plan.errors import PlanArtifactError
from ledger.plan.files import (
    MANIFEST_FILE,
    MAX_FILE_BYTES,
    is_run_file,
    require_inside,
    require_size,
)

_SEGMENT = r"[A-Za-z0-9][A-Za-z0-9._=-]{0,127}"
_STORE_URL = re.compile(rf"s3://(?P<bucket>[a-z0-9][a-z0-9.-]{{1,61}}[a-z0-9])(?P<prefix>(/{_SEGMENT})*)/?")
_ENDPOINT_URL = re.compile(r"(?P<scheme>https?)://(?P<host>[^/@]+)/?")


@dataclass(frozen=True, slots=True)
class ObjectStore:
    """A bucket and an optional prefix that hold run directories.

    The methods take the location of a run as ``artifact``, in the form ``<sync name>/<run id>``. They raise
    ``UnavailableError`` if the store cannot be reached, and ``InvalidPlanError`` if ``artifact`` escapes the prefix.
    """

    bucket: str
    prefix: str = ""

    @classmethod
    def from_url(cls, address: str) -> ObjectStore:
        """Return the store at ``s3://bucket/prefix``.

        Raises:
            ConfigurationError: The URL has another scheme, credentials, a query or an invalid name.
        """
        match = _STORE_URL.fullmatch(address)
        if match is None:
            # The URL is not quoted, because it may contain a secret (G12).
            raise ConfigurationError(
                "The artifact store must be s3://bucket or s3://bucket/prefix, without credentials, query or '..'.",
                next_action="correct APPLY_LEDGER_ARTIFACT_STORE; put credentials in AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY, and a custom server in AWS_ENDPOINT_URL",
            )
        return cls(match["bucket"], match["prefix"].strip("/"))

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".rstrip("/")

    def has_run(self, artifact: str) -> bool:
        """Return whether the store has a completely uploaded run."""
        with self._connect() as client:
            return MANIFEST_FILE in self._list_files(client, artifact)

    def fetch(self, artifact: str, root: Path) -> None:
        """Download the plan and the source snapshots of a run into ``root / artifact``.

        Raises:
            PlanArtifactUnreadableError: An object is too large.
        """
        with self._connect() as client:
            for name, size in self._list_files(client, artifact).items():
                require_size(Path(artifact, name), size, MAX_FILE_BYTES)
                target = root / artifact / name
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_bytes(self._download(client, f"{artifact}/{name}"))

    def publish(self, artifact: str, files: Mapping[str, bytes]) -> bool:
        """Upload the files of a run in their order, and return False if they were already stored. It is safe to retry.

        Raises:
            PlanArtifactError: A different plan is stored at this location.
        """
        with self._connect() as client:
            stored_sizes = self._list_files(client, artifact)
            if MANIFEST_FILE in stored_sizes:
                self._require_same_manifest(client, artifact, files[MANIFEST_FILE])
            if all(stored_sizes.get(name) == len(data) for name, data in files.items()):
                return False
            for name, data in files.items():
                with client.open_output_stream(self._build_key(f"{artifact}/{name}"), compression=None) as stream:
                    stream.write(data)
        return True

    def remove(self, artifact: str) -> None:
        """Remove the files of a run. The manifest goes first, so that the rest does not look like a complete run."""
        with self._connect() as client:
            for name in sorted(self._list_files(client, artifact), key=lambda name: name != MANIFEST_FILE):
                client.delete_file(self._build_key(f"{artifact}/{name}"))

    def _require_same_manifest(self, client: Any, artifact: str, manifest_bytes: bytes) -> None:
        if self._download(client, f"{artifact}/{MANIFEST_FILE}") != manifest_bytes:
            raise PlanArtifactError(
                f"A different plan is already stored at {self}/{artifact}.",
                checked=f"{self}/{artifact}",
                expected="no plan, or the one that is committed",
                found="another plan",
                next_action="commit the original run, or make a fresh plan",
            )

    def _build_key(self, relative: str) -> str:
        return str(self.bucket / PurePosixPath(self.prefix) / require_inside(relative))

    def _list_files(self, client: Any, artifact: str) -> dict[str, int]:
        """Return the size of each file of a run by relative path, ignoring unrelated objects."""
        from pyarrow.fs import FileSelector, FileType

        base = self._build_key(artifact)
        sizes = {}
        for info in client.get_file_info(FileSelector(base, recursive=True, allow_not_found=True)):
            name = info.path.removeprefix(f"{base}/")
            if info.is_file and is_run_file(name):
                sizes[name] = int(info.size)
        # A missing bucket is a fault of the setup, and must not look like a missing plan.
        if not sizes and client.get_file_info(self.bucket).type == FileType.NotFound:
            raise FileNotFoundError(f"no bucket {self.bucket}")
        return sizes

    def _download(self, client: Any, relative: str) -> bytes:
        with client.open_input_stream(self._build_key(relative), compression=None) as stream:
            return bytes(stream.read())

    @contextmanager
    def _connect(self) -> Iterator[Any]:
        """Yield a new client. Its errors mean that the store is unavailable, so they never get a plan refused."""
        try:
            yield _create_client()
        except OSError as exc:
            raise UnavailableError(
                f"Cannot access the artifact store {self}: {_describe_error(exc)}",
                next_action="check AWS_ENDPOINT_URL, the region, the credentials and their permissions",
            ) from exc


def _create_client() -> Any:
    from pyarrow.fs import AwsStandardS3RetryStrategy, S3FileSystem

    # pyarrow does not read a custom endpoint from the environment.
    address = os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL") or ""
    endpoint = _ENDPOINT_URL.fullmatch(address)
    if address and endpoint is None:
        raise ConfigurationError(
            "AWS_ENDPOINT_URL must be http://host:port or https://host:port, without credentials.",
            next_action="correct the variable",
        )
    return S3FileSystem(
        endpoint_override=endpoint["host"] if endpoint else None,
        scheme=endpoint["scheme"] if endpoint else "https",
        region=os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or None,
        connect_timeout=5,
        request_timeout=30,
        retry_strategy=AwsStandardS3RetryStrategy(max_attempts=3),
    )


def _describe_error(exc: OSError) -> str:
    """Return the code and text of an AWS error, without pyarrow's long preamble."""
    return str(exc).rpartition("AWS Error ")[2][:200]
