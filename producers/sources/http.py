"""The HTTP client of the REST sources: authentication, TLS, retries and errors."""

from __future__ import annotations

import base64
import copy
import logging
import ssl
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Literal, Self
from urllib.parse import urlsplit

import httpx
from pydantic import Field, SecretStr
from tenacity import RetryCallState, Retrying, retry_if_exception, stop_after_attempt, wait_exponential

from producers.config.settings import list_secrets, omit_public_headers, redact_secrets, reveal
from producers.errors import SourceUnreadableError
from producers.sources.context import ServerSettings, build_setting_error

PAGING_SETTINGS = (
    "cursor_param",
    "page_param",
    "offset_param",
    "page_size_param",
    "cursor_path",
    "total_path",
    "paged",
)
"""The settings that change how the rows are fetched, but not which rows an endpoint has."""

_TRANSIENT_STATUSES = frozenset({408, 429, 500, 502, 503, 504})
_MAX_RETRY_WAIT = 60
_MAX_REDIRECTS = 3
_MAX_DETAIL_LENGTH = 200
_X509_EXPIRED = 10  # OpenSSL's codes for a failed verification.
_X509_NAME_MISMATCHES = (62, 64)  # Of a host name, and of an IP address.
_BACKOFF = wait_exponential(multiplier=0.5, max=10)
_ADVICE = {
    400: "check the source's params",
    401: "check the source's credentials",
    403: "check the source's token, and that its user may view this endpoint",
    404: "check the source's url, and the spelling of the endpoint",
}


class RestSettings(ServerSettings):
    """The settings of a REST source, with the defaults of ``genericrestapi``."""

    api_endpoint: str = "/api/v0"
    auth_method: Literal["token", "bearer", "x-auth-token", "api-key", "key", "basic", "none"] = "token"
    username: str | None = None
    password: SecretStr | None = None
    headers: dict[str, SecretStr] = Field(default_factory=dict)
    params: dict[str, Any] = Field(default_factory=dict)
    response_key_pattern: str | None = None
    cursor_param: str | None = None
    page_param: str | None = None
    offset_param: str | None = None
    page_size_param: str = "limit"
    cursor_path: str | None = None
    total_path: str | None = None
    paged: bool = True
    url_env_vars: tuple[str, ...] = ("URL", "ADDRESS")
    token_env_vars: tuple[str, ...] = ("TOKEN",)
    username_env_vars: tuple[str, ...] = ("USERNAME",)
    password_env_vars: tuple[str, ...] = ("PASSWORD",)

    @classmethod
    def resolve(cls, settings: Mapping[str, Any], environ: Mapping[str, str], overridden: Collection[str]) -> Self:
        """Validate settings. The environment overrides the file, as in infrahub-sync, but not ``overridden``."""
        defaults = cls.parse({**settings, "url": None})  # The file may hold a placeholder.
        merged = dict(settings)
        for name in {"url", "token", "username", "password"}.difference(overridden):
            for variable in getattr(defaults, f"{name}_env_vars"):
                if environ.get(variable):
                    merged[name] = environ[variable]
                    break
        return cls.parse(merged)

    def require(self, name: Literal["url", "token", "username", "password"]) -> str:
        """Return a setting as plain text, or raise ``ConfigurationError`` if it is missing."""
        value: str | None = reveal(getattr(self, name))
        if not value:
            places = " or ".join((*getattr(self, f"{name}_env_vars")[:1], f"source.settings.{name}"))
            raise build_setting_error(name, "is missing", f"set {places}")
        return value


class RestClient:
    """Sends GET requests to the configured server, and never to another one."""

    def __init__(self, settings: RestSettings, base_directory: Path) -> None:
        prefix = f"/{settings.api_endpoint.strip('/')}".rstrip("/")
        url = settings.require("url")
        self.base_url = url if urlsplit(url).path.endswith(prefix) else url + prefix
        self._settings = settings
        headers = _build_headers(settings)
        self._secrets = list_secrets(omit_public_headers({**dict(settings), "headers": headers}))
        self._client = httpx.Client(
            headers={"accept": "application/json", **headers},
            timeout=settings.timeout,
            verify=_build_tls_context(settings, base_directory),
        )
        logging.getLogger("httpx").addFilter(self._hide_query)

    def close(self) -> None:
        """Close the connections."""
        self._client.close()
        logging.getLogger("httpx").removeFilter(self._hide_query)

    def without_filters(self) -> RestClient:
        """Return a client on the same connections that omits those ``params`` which could filter a response."""
        params = {
            name: value
            for name, value in self._settings.params.items()
            if isinstance(value, SecretStr) or name == "_branch"  # A proxy's key, or a branch of NetBox.
        }
        client = copy.copy(self)
        client._settings = self._settings.model_copy(update={"params": params})
        return client

    def get(self, path: str, params: Mapping[str, Any]) -> httpx.Response:
        """Return the successful response for a path below the API's root, retrying transient failures.

        Raises:
            SourceUnreadableError: The request failed.
        """
        query = self.get_configured_params(path).merge(params)
        retrying = Retrying(
            retry=retry_if_exception(_is_transient),
            stop=stop_after_attempt(self._settings.attempts),
            wait=_compute_wait,
            reraise=True,
        )
        try:
            return retrying(self._send, httpx.URL(f"{self.base_url}/{path}", params=query))
        except httpx.InvalidURL:
            reason = "the address is too long, or has a control character such as a line break"
            advice = "check the endpoint in the mapping"
        except httpx.HTTPStatusError as exc:
            reason, advice = self._explain_status(exc.response)
        except httpx.TimeoutException:
            reason = f"no response within {self._settings.timeout:g} seconds"
            advice = "check the server, raise the source's timeout or lower its page_size"
        except httpx.HTTPError as exc:
            reason = redact_secrets(str(exc) or type(exc).__name__, self._secrets)
            advice = _get_connection_advice(exc)
        raise self.build_error(path, reason, advice)

    def get_configured_params(self, path: str) -> httpx.QueryParams:
        """Return the setting ``params`` merged with the query of a path."""
        params = httpx.QueryParams({name: reveal(value) for name, value in self._settings.params.items()})
        return params.merge(path.partition("?")[2])

    def build_error(self, path: str, reason: str, next_action: str) -> SourceUnreadableError:
        """Return the error for a path that cannot be read. It omits the query, which may hold a credential."""
        url = f"{self.base_url}/{path.partition('?')[0]}"
        return SourceUnreadableError(
            f"Cannot read {url}: {reason.rstrip('.')}.",
            next_action=next_action,
        )

    def _send(self, url: httpx.URL) -> httpx.Response:
        response = self._client.get(url)
        for _ in range(_MAX_REDIRECTS):
            redirect = response.next_request
            if redirect is None or _get_origin(redirect.url) != _get_origin(url):
                break
            response = self._client.send(redirect)
        return response.raise_for_status()

    def _explain_status(self, response: httpx.Response) -> tuple[str, str]:
        """Return the reason for a failure and the next action."""
        if response.next_request is not None:
            target = _get_origin(response.next_request.url)
            return f"the server redirects to {target}", "set the source's url to the API's own address"
        reason = f"HTTP {response.status_code}"
        try:
            body = response.json()
        except (ValueError, RecursionError):
            body = None
        if isinstance(body, dict):
            detail = redact_secrets(str(body.get("detail", body)), self._secrets)
            reason += f" ({detail[:_MAX_DETAIL_LENGTH]})"
        return reason, _ADVICE.get(response.status_code, "check the server, then try again")

    def _hide_query(self, record: logging.LogRecord) -> bool:
        """Remove the query from this server's URLs in a log record of httpx, because it may hold a credential."""
        if isinstance(record.args, tuple):
            origin = _get_origin(httpx.URL(self.base_url))
            record.args = tuple(
                arg.copy_with(query=None) if isinstance(arg, httpx.URL) and _get_origin(arg) == origin else arg
                for arg in record.args
            )
        return True


def _get_origin(url: httpx.URL) -> str:
    return f"{url.scheme}://{url.netloc.decode()}"


def _build_headers(settings: RestSettings) -> dict[str, str]:
    headers = {name.lower(): value.get_secret_value().strip() for name, value in settings.headers.items()}
    if settings.auth_method == "basic":
        credentials = f"{settings.require('username')}:{settings.require('password')}"
        headers["authorization"] = f"Basic {base64.b64encode(credentials.encode()).decode()}"
    elif settings.auth_method == "x-auth-token":
        headers["x-auth-token"] = settings.require("token").strip()
    elif settings.auth_method != "none" and "authorization" not in headers:
        headers["authorization"] = f"{settings.auth_method.title()} {settings.require('token').strip()}"
    for name, value in headers.items():
        # httpx would quote the value in its own error.
        if not ((name + value).isascii() and value.isprintable()):
            setting = "headers" if name in map(str.lower, settings.headers) else "token"
            raise build_setting_error(setting, "contains a character that is not printable ASCII")
    return headers


def _build_tls_context(settings: RestSettings, base_directory: Path) -> ssl.SSLContext | bool:
    if not settings.verify_ssl:
        return False
    ca_file = base_directory / settings.ca_file if settings.ca_file else None
    try:
        return ssl.create_default_context(cafile=ca_file)
    except OSError as exc:
        raise build_setting_error("ca_file", f"is not a readable PEM file: {settings.ca_file}") from exc


def _get_connection_advice(error: BaseException) -> str:
    certificate_error = _find_certificate_error(error)
    if certificate_error is None:
        return "check the source's url and the network"
    if certificate_error.verify_code in _X509_NAME_MISMATCHES:
        return "set the source's url to a host that the certificate names"
    if certificate_error.verify_code == _X509_EXPIRED:
        return "renew the server's certificate"
    return "set the source's ca_file"


def _find_certificate_error(error: BaseException | None) -> ssl.SSLCertVerificationError | None:
    """Return the failed certificate check behind an error of httpx, if there is one."""
    while error is not None and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error


def _is_transient(error: BaseException) -> bool:
    if isinstance(error, httpx.HTTPStatusError):
        return error.response.status_code in _TRANSIENT_STATUSES
    return isinstance(error, httpx.TransportError) and _find_certificate_error(error) is None


def _compute_wait(state: RetryCallState) -> float:
    """Return the seconds until the next attempt, honouring ``Retry-After``."""
    error = state.outcome.exception() if state.outcome else None
    if isinstance(error, httpx.HTTPStatusError):
        seconds = error.response.headers.get("retry-after", "")
        if seconds.isdecimal():
            return min(float(seconds), _MAX_RETRY_WAIT)
    return _BACKOFF(state)
