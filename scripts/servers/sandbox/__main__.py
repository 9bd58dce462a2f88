"""Serve an in-memory Infrahub until Ctrl-C, and print its URL.

It also prints the line that points a terminal at it, with a token of its own. It accepts INFRAHUB_API_TOKEN too.
"""

import argparse
import os
import secrets
import shlex
import sys
from pathlib import Path

from ledger.core.errors import ConfigurationError
from scripts.servers.sandbox.server import serve
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m scripts.servers.sandbox", description=__doc__)
    parser.add_argument("--schema", type=Path, required=True, help="a saved response to GET /api/schema")
    parser.add_argument(
        "--extension", type=Path, action="append", default=[], help="a schema extension of `init`; repeatable"
    )
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=8000, help="0 picks a free port")
    arguments = parser.parse_args()

    token = secrets.token_urlsafe(24)  # The configured one may be that of a real Infrahub, so it is never printed.

    def announce(url: str) -> None:
        path = f'{shlex.quote(str(Path(sys.executable).parent))}:"$PATH"'  # For the commands that are printed next.
        variables = [f"INFRAHUB_ADDRESS={url}", f"INFRAHUB_API_TOKEN={token}", f"PATH={path}"]
        if "INFRAHUB_DEFAULT_BRANCH" in os.environ:
            variables.append(f"INFRAHUB_DEFAULT_BRANCH={DEFAULT_BRANCH}")
        print(url, flush=True)
        print(f"Serving a sandbox Infrahub at {url}. All data is lost when it stops.", file=sys.stderr)
        print("To use it, paste this line into another terminal:", file=sys.stderr)
        print(f"export {' '.join(variables)}", file=sys.stderr)

    try:
        serve(
            arguments.host,
            arguments.port,
            arguments.schema,
            token,
            extensions=arguments.extension,
            is_announced=True,
            further_token=os.environ.get("INFRAHUB_API_TOKEN", "").strip(),
            started=announce,
        )
    except ConfigurationError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
