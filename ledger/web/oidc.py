"""Single sign-on with OpenID Connect, using the authorization code flow with PKCE (ADR 0052).

1. The server gives the browser a random secret in a cookie, and redirects the browser to the identity provider. The
   protocol's ``state``, ``nonce`` and PKCE verifier are all hashes of that secret. The server therefore stores nothing,
   and any server process can handle the next step.
2. The provider redirects the browser back with a code. The server exchanges the code for a signed ID token.
3. The server reads the person's name and groups from the ID token, and then discards the provider's tokens.

Sign-ins are rare, so the provider's metadata and keys are fetched each time. A rotated key takes effect at once.
"""

import asyncio
import hashlib
import hmac
import os
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

import httpx
from authlib.oauth2.claims import ClaimsOption
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry
from pydantic import BaseModel, SecretStr, ValidationError

from ledger.app.settings import OidcSettings, ProviderUrl
from ledger.app.tokens import Role, is_valid_name
from ledger.core.connection import Route
from ledger.core.errors import ConfigurationError, ForbiddenError, UnavailableError
from ledger.infrahub.gateway import MASK

CALLBACK_PATH = "/login/oidc/callback"

_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512")
_TIMEOUT_SECONDS = 15
_CLOCK_SKEW_SECONDS = 60
_MAX_SUBJECT_LENGTH = 255
_CHECK_SETTINGS = "sign in again; if this persists, ask the operator to check the [oidc] settings"


@dataclass(frozen=True, slots=True)
class Person:
    """Somebody whom the provider has identified. ``subject`` is ``ISSUER#SUBJECT``, and ``roles`` is never empty."""

    name: str
    subject: str
    roles: list[Role]


class _Metadata(BaseModel):
    issuer: str
    authorization_endpoint: ProviderUrl
    token_endpoint: ProviderUrl
    jwks_uri: ProviderUrl


class OidcClient:
    """Talks to one provider. Its methods raise ``UnavailableError`` if the provider gives no usable answer."""

    def __init__(self, settings: OidcSettings, client_secret: SecretStr, dashboard_url: str) -> None:
        self._settings = settings
        self._client_secret = client_secret
        self._redirect_uri = dashboard_url + CALLBACK_PATH

    async def build_authorization_url(self, browser_secret: str) -> str:
        """Return the provider's page at which the browser with this secret signs in."""
        metadata = await self._read_metadata()
        return prepare_grant_uri(
            metadata.authorization_endpoint,
            client_id=self._settings.client_id,
            response_type="code",
            redirect_uri=self._redirect_uri,
            scope=sorted({"openid", *self._settings.scopes}),
            state=_derive("state", browser_secret),
            nonce=_derive("nonce", browser_secret),
            code_challenge=create_s256_code_challenge(_derive("verifier", browser_secret)),
            code_challenge_method="S256",
        )

    async def identify(self, browser_secret: str, *, state: str, code: str) -> Person:
        """Return the person whom the provider has sent back with ``state`` and ``code``.

        Raises:
            ForbiddenError: This browser did not begin the sign-in, the provider does not confirm it, or the person has
                no role.
        """
        expected_state = _derive("state", browser_secret)
        if not browser_secret or not hmac.compare_digest(state.encode(errors="replace"), expected_state.encode()):
            raise ForbiddenError("This sign-in has expired or began in another browser.", next_action="sign in again")
        if not code:
            raise ForbiddenError("The identity provider did not sign you in.", next_action=_CHECK_SETTINGS)

        metadata = await self._read_metadata()
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": self._redirect_uri,
            "code_verifier": _derive("verifier", browser_secret),
        }
        # RFC 6749, section 2.3.1, has both parts URL-encoded.
        credentials = quote(self._settings.client_id, safe=""), quote(self._client_secret.get_secret_value(), safe="")
        tokens = await self._request("POST", metadata.token_endpoint, data=form, auth=credentials)
        keys = await self._request("GET", metadata.jwks_uri)
        claims = verify_id_token(self._settings, tokens, keys, nonce=_derive("nonce", browser_secret))
        return read_person(self._settings, claims)

    async def _read_metadata(self) -> _Metadata:
        issuer = self._settings.issuer
        document = await self._request("GET", f"{issuer.removesuffix('/')}/.well-known/openid-configuration")
        try:
            metadata = _Metadata.model_validate(document)
        except ValidationError:
            raise _build_provider_error("does not list its HTTPS endpoints") from None
        if metadata.issuer != issuer:
            raise _build_provider_error("reports an issuer that does not match oidc.issuer")
        return metadata

    async def _request(self, method: str, url: str, **options: Any) -> Any:
        """Return the JSON of a response. Errors never quote the response, because it may contain tokens (G12)."""
        response = await _send(method, url, **options)
        if method == "POST" and response.status_code in (400, 401):
            raise ForbiddenError(
                "The identity provider refused either the authorization code or the OIDC client secret.",
                next_action=_CHECK_SETTINGS,
            )
        if not response.is_success:
            raise _build_provider_error(f"answered with status {response.status_code}")
        try:
            return response.json()
        except ValueError:
            raise _build_provider_error("did not answer with JSON") from None


async def _send(method: str, url: str, **options: Any) -> httpx.Response:
    """Return the provider's response, or raise ``UnavailableError`` with the reason why there is none."""
    try:
        route = Route.from_environment(url, os.environ).with_setting_names(url="oidc.issuer")
        client_options = await asyncio.to_thread(route.build_client_options, url)  # Loading authorities is slow.
    except httpx.InvalidURL:
        raise _build_provider_error("has an invalid address") from None
    except ConfigurationError as error:
        raise UnavailableError(error.message, next_action=f"ask the operator to {error.next_action}") from None

    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS), httpx.AsyncClient(**client_options) as client:
            return await client.request(method, url, timeout=_TIMEOUT_SECONDS, **options)
    except TimeoutError:
        raise _build_provider_error(f"did not answer within {_TIMEOUT_SECONDS} seconds") from None
    except (httpx.RequestError, ssl.SSLError) as error:
        diagnosis = route.diagnose(error)

    reason = diagnosis.reason
    for secret in route.secrets:  # The reason can quote a proxy, and anybody can open the login page.
        reason = reason.replace(secret, MASK)
    raise UnavailableError(
        f"The identity provider cannot be reached: {reason}.", next_action=f"ask the operator to {diagnosis.advice}"
    )


def verify_id_token(settings: OidcSettings, tokens: Any, keys: Any, *, nonce: str) -> Mapping[str, Any]:
    """Return the claims of the ID token in the response ``tokens``, given the provider's JSON Web Key Set.

    Raises:
        ForbiddenError: The ID token is missing, or its signature, issuer, audience, lifetime or nonce is wrong.
    """
    options: dict[str, ClaimsOption] = {"iss": {"essential": True, "value": settings.issuer}}
    registry = JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)  # Providers add headers of their own.
    try:
        token = jwt.decode(tokens["id_token"], KeySet.import_key_set(keys), registry=registry)
        claims = CodeIDToken(token.claims, token.header, options, {"nonce": nonce, "client_id": settings.client_id})
        claims.validate(leeway=_CLOCK_SKEW_SECONDS)
    except (JoseError, KeyError, TypeError, ValueError) as error:
        raise ForbiddenError(
            f"The identity provider's ID token is not valid ({type(error).__name__}).", next_action=_CHECK_SETTINGS
        ) from None
    return claims


def read_person(settings: OidcSettings, claims: Mapping[str, Any]) -> Person:
    """Return the person in verified claims. Raise ``ForbiddenError`` if they have no usable name or no role."""
    name, subject = claims.get(settings.name_claim), claims.get("sub")
    if not isinstance(subject, str) or not subject.isprintable() or not 0 < len(subject) <= _MAX_SUBJECT_LENGTH:
        raise ForbiddenError("The ID token has no valid subject.", next_action=_CHECK_SETTINGS)
    if not isinstance(name, str) or not is_valid_name(name):
        raise ForbiddenError(
            f"The claim '{settings.name_claim}' of the ID token is not a valid name (1 to 128 bytes of printable "
            "text).",
            next_action="ask the operator to check oidc.name_claim",
        )

    groups = claims.get(settings.groups_claim)
    if groups is None:
        raise _build_missing_groups_error(settings, name, claims)
    if not isinstance(groups, list):  # Some providers send a single group as text.
        groups = [groups]
    roles = [Role(role) for role, allowed in settings.roles.items() if any(group in allowed for group in groups)]
    if not roles:
        raise ForbiddenError(
            f"'{name}' is not in any group that has access to this ledger.",
            next_action="ask the operator which group you need, then sign in again",
        )
    return Person(name, f"{settings.issuer}#{subject}", sorted(roles))


def _build_missing_groups_error(settings: OidcSettings, name: str, claims: Mapping[str, Any]) -> ForbiddenError:
    claim = settings.groups_claim
    # Entra ID only refers to the groups of somebody who has too many for a token (OpenID Connect Core, section 5.6.2).
    claims_elsewhere = claims.get("_claim_names")
    if isinstance(claims_elsewhere, dict) and claim in claims_elsewhere:
        return ForbiddenError(
            f"The identity provider left the claim '{claim}' out of the ID token of '{name}', as it does if there are "
            "too many groups.",
            next_action="ask the operator to make the provider send only the groups of this application",
        )
    return ForbiddenError(
        f"The identity provider sent no claim '{claim}' in the ID token of '{name}'.",
        next_action="ask the operator to make the provider send the groups, and to check oidc.groups_claim and "
        "oidc.scopes",
    )


def _derive(purpose: str, browser_secret: str) -> str:
    return hashlib.sha256(f"{purpose}:{browser_secret}".encode(errors="replace")).hexdigest()


def _build_provider_error(problem: str) -> UnavailableError:
    return UnavailableError(f"The identity provider {problem}.", next_action=_CHECK_SETTINGS)
