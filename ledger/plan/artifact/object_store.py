"""Run directories in an object store, at ``s3://bucket/prefix/<sync name>/<run id>/``.

A commit uploads the run with its manifest last. The writer downloads each object once into a private folder and reads
only that copy, so later changes in the store have no effect (G1).

Credentials come from the standard AWS sources, such as ``AWS_ACCESS_KEY_ID`` and ``AWS_PROFILE``.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import SplitResult, urlsplit

from ledger.core.errors import ConfigurationError
from ledger.plan.artifact.checksum import artifact_digest
from ledger.plan.format.errors import ArtifactStoreUnavailableError, StoredArtifactConflictError
from ledger.plan.format.layout import CLAIMS_FILE, COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE, SOURCE_SIDE
from ledger.plan.storage.files import open_regular, require_inside, unreadable_error
from ledger.plan.storage.private_copy import MAX_COPIED_BYTES, PrivateCopy, translate_copy_errors
from ledger.plan.storage.private_folder import private_folder

if TYPE_CHECKING:
    from ledger.plan.artifact.reader import RawPlanArtifact

PLAN_FILES: Final = (OPERATIONS_FILE, COVERAGE_FILE, CLAIMS_FILE, MANIFEST_FILE)
"""The files of a plan in upload order. The manifest marks the upload as complete."""

MAX_OBJECTS: Final = 10_000
"""The maximum number of objects in one run."""

_BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_SEGMENT = re.compile(r"[A-Za-z0-9][A-Za-z0-9._=-]{0,127}")
_CHUNK: Final = 1024 * 1024
_CONNECT_SECONDS, _REQUEST_SECONDS, _ATTEMPTS = 5.0, 30.0, 3


@dataclass(frozen=True, slots=True)
class ObjectStore:
    """A bucket and an optional prefix that hold run directories."""

    bucket: str
    prefix: str = ""

    @classmethod
    def from_url(cls, address: str) -> ObjectStore:
        """Return the store at ``s3://bucket/prefix``.

        Raises:
            ConfigurationError: The URL has another scheme, credentials, a query or an invalid name.
        """
        try:
            parts = urlsplit(address)
            segments = [segment for segment in parts.path.strip("/").split("/") if segment]
            valid = (
                parts.scheme == "s3"
                and not (parts.query or parts.fragment)
                and _BUCKET.fullmatch(parts.netloc) is not None
                and all(_SEGMENT.fullmatch(segment) for segment in segments)
            )
        except ValueError:
            valid = False
        if not valid:
            raise ConfigurationError(
                "The artifact store is not a valid s3:// URL.",
                checked="artifact_store",
                expected="s3://bucket or s3://bucket/prefix, without credentials, query or '..'",
                found="an invalid URL (hidden because it may contain a secret)",
                next_action="correct APPLY_LEDGER_ARTIFACT_STORE; put credentials in AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY, and a custom server in AWS_ENDPOINT_URL",
            )
        return cls(parts.netloc, "/".join(segments))

    def __str__(self) -> str:
        return f"s3://{self.build_key('')}".rstrip("/")

    def build_key(self, relative: str) -> str:
        """Return ``bucket/prefix/relative``.

        Raises:
            PathOutsideRunError: ``relative`` escapes the prefix.
        """
        return "/".join(filter(None, (self.bucket, self.prefix, relative and str(require_inside(relative)))))

    def has_run(self, artifact: str) -> bool:
        """Return whether the store has a completely uploaded run at ``artifact``.

        Raises:
            ArtifactStoreUnavailableError: The store cannot be reached.
            PathOutsideRunError: ``artifact`` escapes the prefix.
        """
        with _translate_store_errors(self):
            exists = bool(_create_client().get_file_info(self.build_key(f"{artifact}/{MANIFEST_FILE}")).is_file)
            if not exists:
                self._require_bucket()
            return exists

    def fetch(self, artifact: str, folder: Path, *, within: Path) -> None:
        """Download the run ``artifact`` into ``folder``, which is inside the temporary directory ``within``.

        Raises:
            ArtifactStoreUnavailableError: The store cannot be reached. The download may be incomplete.
            PathOutsideRunError: ``artifact`` escapes the prefix.
            PlanArtifactUnreadableError: An object is too large, or there are too many.
            PlanCopyFailedError: The folder cannot be written.
        """
        with _translate_store_errors(self):
            for relative, size in self._list_objects(artifact).items():
                path = folder / artifact / relative
                if relative in PLAN_FILES and size > MAX_COPIED_BYTES:
                    raise unreadable_error(path, f"more than {MAX_COPIED_BYTES} bytes")
                with translate_copy_errors(within, path):
                    path.parent.mkdir(parents=True, exist_ok=True)
                    target = path.open("xb")
                with target, _create_client().open_input_stream(self.build_key(f"{artifact}/{relative}")) as source:
                    while data := source.read(_CHUNK):
                        with translate_copy_errors(within, path):
                            target.write(data)

    def publish(self, artifact: str, raw: RawPlanArtifact, snapshots: Mapping[str, Path]) -> bool:
        """Upload a run. Return False if it is already stored.

        Args:
            artifact: ``<sync name>/<run id>``.
            raw: The committed bytes of the plan.
            snapshots: The source snapshots, by path relative to the run directory.

        Raises:
            ArtifactStoreUnavailableError: The store cannot be reached. It is safe to retry.
            StoredArtifactConflictError: A different plan is stored under this name.
            PathOutsideRunError: ``artifact`` escapes the prefix.
        """
        with _translate_store_errors(self):
            stored_sizes = self._list_objects(artifact)
            if MANIFEST_FILE in stored_sizes and self._fetch_digest(artifact) != raw.artifact_digest:
                raise StoredArtifactConflictError(
                    f"A different plan is already stored at {self}/{artifact}.",
                    checked=f"{self}/{artifact}",
                    expected=f"no plan, or one with digest {raw.artifact_digest}",
                    found="another plan",
                    next_action="commit the original run, or make a fresh plan",
                )
            local_sizes = {path: file.stat().st_size for path, file in snapshots.items()} | {
                path: len(data) for path, data in _iter_plan_files(raw)
            }
            if all(stored_sizes.get(path) == size for path, size in local_sizes.items()):
                return False
            for path, file in snapshots.items():
                self._upload(f"{artifact}/{path}", _read_chunks(file))
            for path, data in _iter_plan_files(raw):
                self._upload(f"{artifact}/{path}", data.chunks())
        return True

    def _list_objects(self, artifact: str) -> dict[str, int]:
        """Return the size of each file of a run by relative path, ignoring unrelated objects."""
        from pyarrow.fs import FileSelector, FileType

        base = self.build_key(artifact)
        listing = _create_client().get_file_info(FileSelector(base, recursive=True, allow_not_found=True))
        sizes = {info.path[len(base) + 1 :]: int(info.size) for info in listing if info.type == FileType.File}
        run_files = {path: size for path, size in sizes.items() if _is_run_file(path)}
        if not sizes:
            self._require_bucket()
        if len(run_files) > MAX_OBJECTS:
            raise unreadable_error(Path(base), f"too many objects ({len(run_files):,})")
        return run_files

    def _require_bucket(self) -> None:
        """Raise if the bucket is missing, which would otherwise look like a missing plan."""
        from pyarrow.fs import FileType

        if _create_client().get_file_info(self.bucket).type == FileType.NotFound:
            raise FileNotFoundError(f"no bucket {self.bucket}")

    def _fetch_digest(self, artifact: str) -> str:
        files, parts = _create_client(), []
        for name in (MANIFEST_FILE, OPERATIONS_FILE):
            try:
                with files.open_input_stream(self.build_key(f"{artifact}/{name}")) as source:
                    parts.append(PrivateCopy.read_from(source, path=Path(name)))
            except FileNotFoundError:
                parts.append(PrivateCopy())
        return artifact_digest(parts[0].read(), parts[1])

    def _upload(self, relative: str, chunks: Iterator[bytes]) -> None:
        with _create_client().open_output_stream(self.build_key(relative)) as target:
            for chunk in chunks:
                target.write(chunk)


def _is_run_file(path: str) -> bool:
    side, _, name = path.partition("/")
    return path in PLAN_FILES or (side == SOURCE_SIDE and bool(_SEGMENT.fullmatch(name)))


def _iter_plan_files(raw: RawPlanArtifact) -> Iterator[tuple[str, PrivateCopy]]:
    yield OPERATIONS_FILE, raw.operations
    if raw.coverage is not None:
        yield COVERAGE_FILE, raw.coverage
    if raw.claims is not None:
        yield CLAIMS_FILE, raw.claims
    yield MANIFEST_FILE, PrivateCopy(raw.manifest_bytes)


def _read_chunks(path: Path) -> Iterator[bytes]:
    file = open_regular(path)
    if file is None:
        raise unreadable_error(path, "no such file")
    with file:
        while data := file.read(_CHUNK):
            yield data


def _get_endpoint() -> SplitResult:
    """Return the custom S3 endpoint from the environment, which pyarrow does not read itself."""
    address = os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL") or ""
    try:
        parts = urlsplit(address)
        valid = not address or (parts.scheme in ("http", "https") and parts.netloc != "" and "@" not in parts.netloc)
    except ValueError:
        valid = False
    if not valid:
        raise ConfigurationError(
            "AWS_ENDPOINT_URL is not a valid http:// or https:// URL.",
            checked="AWS_ENDPOINT_URL",
            expected="http://host:port or https://host:port, without credentials",
            found="an invalid URL (hidden because it may contain a secret)",
            next_action="correct the variable",
        )
    return parts


def _create_client() -> Any:
    """Create a new client, so that threads never share one."""
    from pyarrow.fs import AwsStandardS3RetryStrategy, S3FileSystem

    server = _get_endpoint()
    return S3FileSystem(
        endpoint_override=server.netloc or None,
        scheme=server.scheme or "https",
        region=os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or None,
        connect_timeout=_CONNECT_SECONDS,
        request_timeout=_REQUEST_SECONDS,
        retry_strategy=AwsStandardS3RetryStrategy(max_attempts=_ATTEMPTS),
        allow_bucket_creation=False,
        allow_bucket_deletion=False,
    )


@contextmanager
def _translate_store_errors(store: ObjectStore) -> Iterator[None]:
    """Report client errors as an unavailable store, so that they never cause a plan to be refused."""
    try:
        yield
    except OSError as exc:
        raise ArtifactStoreUnavailableError(
            f"Cannot access the artifact store {store}.",
            checked=f"the artifact store {store}",
            expected="read and write access",
            found=_describe_error(exc),
            next_action="check AWS_ENDPOINT_URL, the region, the credentials and their permissions",
        ) from exc


def _describe_error(exc: OSError) -> str:
    match = re.search(r"AWS Error (\w+)[^:]*:(.*)", str(exc), re.DOTALL)
    return f"{match[1]}:{match[2][:200]}" if match else f"{type(exc).__name__}: {str(exc)[:200]}"


@contextmanager
def fetch_run(root: Path | ObjectStore, artifact: str, *, within: Path) -> Iterator[Path]:
    """Yield a local directory that contains the run ``artifact``.

    A local ``root`` is yielded unchanged. From an object store, the run is downloaded into a private folder in
    ``within``, which is removed on exit. See :meth:`ObjectStore.fetch` for errors.
    """
    if isinstance(root, Path):
        yield root
        return
    with ExitStack() as stack:
        with translate_copy_errors(within, Path(artifact)):
            folder = stack.enter_context(private_folder(within))
        root.fetch(artifact, folder, within=within)
        yield folder
