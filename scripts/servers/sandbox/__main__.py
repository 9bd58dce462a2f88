"""Serve an in-memory Infrahub until Ctrl-C, and print its URL.

The sandbox accepts the token in INFRAHUB_API_TOKEN. If that is not set, it generates and prints a token.
"""

from __future__ import annotations

import argparse
import os
import secrets
import shlex
import sys
from pathlib import Path

from ledger.core.errors import ConfigurationError
from scripts.servers.sandbox.server import serve


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m scripts.servers.sandbox", description=__doc__)
    parser.add_argument("--schema", type=Path, required=True, help="a saved response to GET /api/schema")
    parser.add_argument(
        "--extension", type=Path, action="append", default=[], help="a schema extension of `init`; repeatable"
    )
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=8000, help="0 picks a free port")
    arguments = parser.parse_args()

    configured_token = os.environ.get("INFRAHUB_API_TOKEN", "").strip()
    token = configured_token or secrets.token_urlsafe(24)

    def announce(url: str) -> None:
        print(url, flush=True)
        print(f"Serving a sandbox Infrahub at {url}. All data is lost when it stops.", file=sys.stderr)
        if not configured_token:
            path = f'{shlex.quote(str(Path(sys.executable).parent))}:"$PATH"'  # For the commands that are printed next.
            print(f"next: export INFRAHUB_ADDRESS={url} INFRAHUB_API_TOKEN={token} PATH={path}", file=sys.stderr)

    try:
        serve(
            arguments.host,
            arguments.port,
            arguments.schema,
            token,
            extensions=arguments.extension,
            is_restartable=True,
            started=announce,
        )
    except ConfigurationError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
