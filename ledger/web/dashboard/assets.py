"""Static files. Their URLs contain a content hash, so browsers can cache them indefinitely."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from fastapi import APIRouter, Request
from starlette.responses import Response

from ledger.app.queries.errors import build_not_found_error

FOLDER = Path(__file__).parent / "static"
PREFIX = "/static/"
_MEDIA_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}

router = APIRouter()


@dataclass(frozen=True, slots=True)
class Asset:
    """A static file held in memory."""

    version: str
    media_type: str
    data: bytes


class Assets:
    """The style sheets, scripts and images in a folder."""

    def __init__(self, folder: Path = FOLDER) -> None:
        paths = (path for path in sorted(folder.rglob("*")) if path.suffix in _MEDIA_TYPES)
        self._files: Mapping[str, Asset] = {path.relative_to(folder).as_posix(): _read(path) for path in paths}

    def url(self, name: str) -> str:
        """Return the versioned URL of a file, or raise ``KeyError``."""
        return f"{PREFIX}{self._files[name].version}/{name}"

    def find(self, version: str, name: str) -> Asset | None:
        """Return a file, or None if the name or version is unknown."""
        asset = self._files.get(name)
        return asset if asset is not None and asset.version == version else None


def _read(path: Path) -> Asset:
    data = path.read_bytes()
    return Asset(hashlib.sha256(data).hexdigest()[:16], _MEDIA_TYPES[path.suffix], data)


@router.get(PREFIX + "{version}/{name:path}")
async def static(request: Request, version: str, name: str) -> Response:
    """Serve a static file. No login is required, because the login page uses these files too."""
    assets: Assets = request.app.state.assets
    asset = assets.find(version, name)
    if asset is None:
        raise build_not_found_error("this file", "reload the page; the server may have been upgraded")
    return Response(
        asset.data, media_type=asset.media_type, headers={"Cache-Control": "public, max-age=31536000, immutable"}
    )
