"""Authenticate the REST sources with OAuth 2 client credentials (RFC 6749, section 4.4).

Authlib builds the token request and checks whether a token has expired. We do not use Authlib's httpx client, because
Authlib is moving to another HTTP library, and its client would not use our proxy and TLS settings. Authlib is slow to
import, so it is imported only when a source uses OAuth.
"""

import re
import ssl
from collections.abc import Generator, Mapping
from typing import TYPE_CHECKING, Any

import httpx

from ledger.core.connection import Diagnosis, Route

if TYPE_CHECKING:
    from authlib.oauth2.rfc6749 import OAuth2Token

_LEEWAY_SECONDS = 10
"""How long before its expiry a token is replaced."""

_HEADERS = {"accept": "application/json", "content-type": "application/x-www-form-urlencoded"}
_HEADER_VALUE = re.compile(r"[!-~]+")
_ERROR_CODE = re.compile(r"[a-z_]{1,40}")


class TokenRequestError(Exception):
    """No access token was issued. The reason is not redacted yet."""

    def __init__(self, diagnosis: Diagnosis) -> None:
        super().__init__("no access token was issued")
        self.diagnosis = diagnosis


class ClientCredentials(httpx.Auth):
    """Adds an access token to each request, and gets a new one when it expires or the API refuses it.

    Args:
        url: The token endpoint.
        route: The route to it.
        client: The client's ID and secret.
        params: Further parameters of the token request, such as ``scope``. Those that are None are left out.
        timeout: Seconds to wait for the token endpoint.

    Attributes:
        secrets: Everything that was sent or received as a credential so far (G12).
    """

    def __init__(
        self, url: str, route: Route, client: tuple[str, str], params: Mapping[str, Any], *, timeout: float
    ) -> None:
        from authlib.oauth2.auth import ClientAuth
        from authlib.oauth2.rfc6749.parameters import prepare_token_request

        self._url = url
        self._route = route
        form = prepare_token_request("client_credentials", **params)
        _, self._headers, self._form = ClientAuth(*client).prepare("POST", url, dict(_HEADERS), form)
        self._http = httpx.Client(timeout=timeout, **route.build_client_options(url))
        self._token: OAuth2Token | None = None
        self.secrets = {self._headers["Authorization"].removeprefix("Basic "), *route.secrets}

    def close(self) -> None:
        """Close the connection to the token endpoint."""
        self._http.close()

    def auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response]:
        """Send a request with a valid token, or raise ``TokenRequestError``."""
        if self._token is not None and not self._token.is_expired(leeway=_LEEWAY_SECONDS):
            request.headers["authorization"] = f"Bearer {self._token['access_token']}"
            response = yield request
            if response.status_code != httpx.codes.UNAUTHORIZED:  # A token can be revoked, or not state its lifetime.
                return
        self._token = self._fetch_token()
        request.headers["authorization"] = f"Bearer {self._token['access_token']}"
        yield request

    def _fetch_token(self) -> OAuth2Token:
        from authlib.oauth2.rfc6749 import OAuth2Token

        try:
            # Redirects are not followed, so the secret goes to no other address (G12).
            response = self._http.post(self._url, headers=self._headers, content=self._form)
        except (httpx.RequestError, ssl.SSLError) as error:
            raise self._build_error(self._route.diagnose(error)) from None
        document = _parse_object(response)
        access_token = document.get("access_token")
        if not (response.is_success and isinstance(access_token, str) and _HEADER_VALUE.fullmatch(access_token)):
            raise self._build_error(self._diagnose_response(response.status_code, document))
        self.secrets.add(access_token)
        lifetime = str(document.get("expires_in"))  # Some servers send it as text.
        return OAuth2Token({"access_token": access_token, "expires_in": lifetime if lifetime.isdecimal() else None})

    def _diagnose_response(self, status: int, document: Mapping[str, Any]) -> Diagnosis:
        """Quote only the error's code, because the rest of a response may hold a credential (G12)."""
        code = document.get("error")
        is_transient = httpx.codes.is_server_error(status) or status == httpx.codes.TOO_MANY_REQUESTS
        if isinstance(code, str) and _ERROR_CODE.fullmatch(code) and not is_transient:
            settings = "scope" if code == "invalid_scope" else "client_id and client_secret"
            return Diagnosis(f"HTTP {status} ({code})", f"check the source's {settings}", is_transient=False)
        if not document and (page := self._route.diagnose_error_page(self._url, status)):
            return Diagnosis(f"HTTP {status}, and {page.reason}", page.advice, is_transient)
        advice = "check the source's token_url, client_id and client_secret, and the server's log"
        return Diagnosis(f"HTTP {status} without a token", advice, is_transient)

    def _build_error(self, cause: Diagnosis) -> TokenRequestError:
        reason = f"cannot get an access token from {self._url}: {cause.reason}"
        return TokenRequestError(Diagnosis(reason, cause.advice, cause.is_transient))


def _parse_object(response: httpx.Response) -> Mapping[str, Any]:
    try:
        document = response.json()
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}
