"""The people who sign in during the tests, and a real Keycloak with them for ``make keycloak``.

A provider is addressed as ``localhost``. To a browser, that is another site than a dashboard at 127.0.0.1.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from scripts.servers.identity_provider import CLIENT_ID

CLIENT_SECRET = "test+only/secret"
PASSWORD = "test-only"
GROUPS = {"ada": ["/network"], "grace": ["/change-board"], "eve": []}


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
