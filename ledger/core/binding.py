"""Identify a destination by its Infrahub URL and branch. This pair is called a *binding*.

Each binding has a single writer (G2). Bindings are normalised before they are compared or stored, which also removes
any credentials from the URL. The user name, password and fragment are dropped, and the query string is replaced by its
hash.
"""

import hashlib
import re
from functools import lru_cache
from typing import Self
from urllib.parse import urlsplit, urlunsplit

from pydantic import BaseModel, ConfigDict

from ledger.core.errors import ConfigurationError

DEFAULT_BRANCH = "main"
ANY_BRANCH = "*"
"""Stands for all branches of a server in a worker's heartbeat. No branch can have this name."""

_DEFAULT_PORTS = {"http": 80, "https": 443}
QUERY_FINGERPRINT = re.compile(r"query-sha256=[0-9a-f]{64}")
"""Placeholder for a URL query. infrahub-sync uses the same form, so its plans match ours."""


class DestinationBinding(BaseModel):
    """An Infrahub URL and a branch name."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    url: str
    branch: str

    def normalised(self) -> Self:
        """Return the form in which bindings are compared and stored."""
        return self.model_copy(update={"url": normalise_url(self.url)})

    def with_branch(self, branch: str) -> Self:
        """Return another branch of the same server."""
        return self.model_copy(update={"branch": branch})

    def same_as(self, other: DestinationBinding) -> bool:
        """Return whether both bindings are equal after normalisation."""
        return self.normalised() == other.normalised()

    def __str__(self) -> str:
        return f"{self.url} [{self.branch}]"


@lru_cache(maxsize=256)  # called for every operation, with the same few URLs
def normalise_url(url: str) -> str:
    """Return the canonical form of a URL.

    Scheme and host are lower-cased. User info, default port, trailing slash and fragment are dropped. The query is
    replaced by its fingerprint.

    Raises:
        ConfigurationError: The value is not an absolute HTTP or HTTPS URL.
    """
    try:
        parts = urlsplit(url.strip())
        port = parts.port
    except ValueError as exc:
        raise _invalid_url_error("a URL that cannot be parsed") from exc
    scheme = parts.scheme.lower()
    host = (parts.hostname or "").lower()
    if scheme not in _DEFAULT_PORTS or not host:
        raise _invalid_url_error(f"scheme {scheme or 'missing'!r}, host {host or 'missing'!r}")
    if ":" in host:
        host = f"[{host}]"
    netloc = host if port is None or port == _DEFAULT_PORTS[scheme] else f"{host}:{port}"
    query = parts.query
    if query and not QUERY_FINGERPRINT.fullmatch(query):
        query = f"query-sha256={hashlib.sha256(query.encode()).hexdigest()}"
    return urlunsplit((scheme, netloc, parts.path.rstrip("/"), query, ""))


def _invalid_url_error(found: str) -> ConfigurationError:
    return ConfigurationError(
        f"The destination URL is not a valid HTTP or HTTPS URL ({found}).",
        next_action="correct the destination's url in the configuration or environment",
    )
