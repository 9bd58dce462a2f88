"""Two OpenID Connect providers with the same people: a light one, and a real Keycloak for ``make keycloak``.

Both are addressed as ``localhost``. To a browser, that is another site than a dashboard at 127.0.0.1.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import unquote_plus

from authlib.oauth2.rfc7636 import create_s256_code_challenge
from fastapi import FastAPI, HTTPException, Request
from joserfc import jwt
from joserfc.jwk import ECKey
from starlette.responses import HTMLResponse, RedirectResponse, Response

from ledger.core.http_server import listen, serve_until

CLIENT_ID = "apply-ledger"
CLIENT_SECRET = "test+only/secret"
PASSWORD = "test-only"
GROUPS = {"ada": ["/network"], "grace": ["/change-board"], "eve": []}


class _LightProvider:
    """Asks for no password, but checks the client's secret, the redirect URI and PKCE. A code works once."""

    def __init__(self, issuer: str) -> None:
        self.issuer = issuer
        self.key = ECKey.generate_key("P-256")
        self.grants: dict[str, dict[str, str]] = {}

    async def describe(self) -> dict[str, str]:
        paths = {"issuer": "", "authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys"}
        return {name: self.issuer + path for name, path in paths.items()}

    async def list_keys(self) -> Any:
        return {"keys": [self.key.as_dict(private=False)]}

    async def authorize(self, request: Request) -> Response:
        if request.method == "GET":  # The fields are those of Keycloak.
            return HTMLResponse('<form method="post"><input name="username"><input name="password"><button>Sign In')
        code, query = secrets.token_hex(), request.query_params
        self.grants[code] = {**query, "name": str((await request.form())["username"])}
        return RedirectResponse(f"{query['redirect_uri']}?code={code}&state={query['state']}", status_code=303)

    async def issue_token(self, request: Request) -> dict[str, str]:
        form = await request.form()
        grant = self.grants.pop(str(form["code"]), {})
        credentials = unquote_plus(base64.b64decode(request.headers["authorization"].split()[1]).decode())
        found = (credentials, form["redirect_uri"], create_s256_code_challenge(str(form["code_verifier"])))
        if found != (f"{CLIENT_ID}:{CLIENT_SECRET}", grant.get("redirect_uri"), grant.get("code_challenge")):
            raise HTTPException(400)
        name, now = grant["name"], int(time.time())
        claims = {"iss": self.issuer, "aud": CLIENT_ID, "iat": now, "exp": now + 600, "nonce": grant["nonce"]}
        claims |= {"sub": f"id-{name}", "preferred_username": name, "groups": GROUPS[name]}
        return {"id_token": jwt.encode({"alg": "ES256"}, claims, self.key)}


@asynccontextmanager
async def run_light_provider() -> AsyncIterator[str]:
    """Serve a provider on this event loop, and yield its issuer."""
    with listen("127.0.0.1", 0, local=True) as listener:
        provider = _LightProvider(f"http://localhost:{listener.getsockname()[1]}")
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


@contextmanager
def run_keycloak(home: Path, redirect_uri: str) -> Iterator[str]:
    """Start the Keycloak that is unpacked in ``home`` with new data, and yield its issuer."""
    shutil.rmtree(home / "data", ignore_errors=True)
    (home / "data/import").mkdir(parents=True)
    (home / "data/import/network-realm.json").write_text(json.dumps(_build_realm(redirect_uri)))
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = [str(home / "bin/kc.sh"), "start-dev", "--import-realm", "--http-host=127.0.0.1", f"--http-port={port}"]
    environment = os.environ | {"JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}  # It starts sooner.
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment, process_group=0) as process:
        try:
            awaited = {"Listening on", "Import finished successfully"}
            for line in process.stdout or ():
                print(line, end="")
                awaited = {text for text in awaited if text not in line}
                if not awaited:
                    break
            assert not awaited, "Keycloak did not start."
            yield f"http://localhost:{port}/realms/network"
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def _build_realm(redirect_uri: str) -> dict[str, Any]:
    mapper = {
        "name": "groups",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-group-membership-mapper",
        "config": {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"},
    }
    client = {
        "clientId": CLIENT_ID,
        "secret": CLIENT_SECRET,
        "redirectUris": [redirect_uri],
        "attributes": {"pkce.code.challenge.method": "S256"},
        "protocolMappers": [mapper],
    }
    users = []
    for name, memberships in GROUPS.items():
        profile = {"username": name, "firstName": name, "lastName": "Example", "email": f"{name}@example.com"}
        credentials = [{"type": "password", "value": PASSWORD}]
        users.append({**profile, "enabled": True, "groups": memberships, "credentials": credentials})
    groups = [{"name": "network"}, {"name": "change-board"}]
    return {"realm": "network", "enabled": True, "clients": [client], "groups": groups, "users": users}
