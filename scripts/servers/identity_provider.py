"""A small OpenID Connect provider for the demo and the tests. It asks for no password, so it stays on loopback."""

import asyncio
import base64
import secrets
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import unquote_plus

from authlib.oauth2.rfc7636 import create_s256_code_challenge
from fastapi import FastAPI, HTTPException, Request
from joserfc import jwt
from joserfc.jwk import ECKey
from starlette.responses import HTMLResponse, RedirectResponse, Response

from ledger.core.http_server import listen, serve_until

CLIENT_ID = "apply-ledger"

_PAGE = """<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<title>Demo sign-in</title>
<body style="font: 1rem/1.5 system-ui; max-width: 28rem; margin: 3rem auto; padding: 0 1rem">
<h1>Demo sign-in</h1>
<p>This page stands in for your company's identity provider.</p>
<form method="post">{buttons}</form>
"""
_BUTTON = """<p><button name="username" value="{name}" style="font: inherit; padding: 0.5rem 1rem">
Sign in as {name}</button> {groups}</p>"""


class _Provider:
    """Checks the client's secret, the redirect URI and PKCE. A code works once."""

    def __init__(self, issuer: str, groups: Mapping[str, Sequence[str]], client_secret: str) -> None:
        self.groups = groups
        self.client_secret = client_secret
        self.issuer = issuer
        self.key = ECKey.generate_key("P-256")
        self.grants: dict[str, dict[str, str]] = {}

    async def describe(self) -> dict[str, str]:
        paths = {"issuer": "", "authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys"}
        return {name: self.issuer + path for name, path in paths.items()}

    async def list_keys(self) -> Any:
        return {"keys": [self.key.as_dict(private=False)]}

    async def authorize(self, request: Request) -> Response:
        if request.method == "GET":
            buttons = [_BUTTON.format(name=name, groups=", ".join(groups)) for name, groups in self.groups.items()]
            return HTMLResponse(_PAGE.format(buttons="".join(buttons)))
        code, query = secrets.token_hex(), request.query_params
        self.grants[code] = {**query, "name": str((await request.form())["username"])}
        return RedirectResponse(f"{query['redirect_uri']}?code={code}&state={query['state']}", status_code=303)

    async def issue_token(self, request: Request) -> dict[str, str]:
        form = await request.form()
        grant = self.grants.pop(str(form["code"]), {})
        credentials = unquote_plus(base64.b64decode(request.headers["authorization"].split()[1]).decode())
        found = (credentials, form["redirect_uri"], create_s256_code_challenge(str(form["code_verifier"])))
        if found != (f"{CLIENT_ID}:{self.client_secret}", grant.get("redirect_uri"), grant.get("code_challenge")):
            raise HTTPException(400)
        name, now = grant["name"], int(time.time())
        claims = {"iss": self.issuer, "aud": CLIENT_ID, "iat": now, "exp": now + 600, "nonce": grant["nonce"]}
        claims |= {"sub": f"id-{name}", "preferred_username": name, "groups": self.groups.get(name, [])}
        return {"id_token": jwt.encode({"alg": "ES256"}, claims, self.key)}


@asynccontextmanager
async def run_provider(groups: Mapping[str, Sequence[str]], client_secret: str) -> AsyncIterator[str]:
    """Serve a provider on this event loop, and yield its issuer. ``groups`` has the groups of each person."""
    with listen("127.0.0.1", 0, local=True) as listener:
        provider = _Provider(f"http://localhost:{listener.getsockname()[1]}", groups, client_secret)
        app = FastAPI()
        app.add_api_route("/.well-known/openid-configuration", provider.describe)
        app.add_api_route("/keys", provider.list_keys)
        app.add_api_route("/authorize", provider.authorize, methods=["GET", "POST"])
        app.add_api_route("/token", provider.issue_token, methods=["POST"])
        stop = asyncio.Event()
        task = asyncio.create_task(serve_until(stop, app, listener, shutdown_timeout=5))
        try:
            yield provider.issuer
        finally:
            stop.set()
            await task
