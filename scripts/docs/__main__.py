"""Regenerate the files that are derived from code and tests: ``python -m scripts.docs [--check]``."""

import argparse
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from scripts.docs import (
    classification,
    cli,
    document_schema,
    errors,
    interfaces,
    message_schemas,
    metrics,
    openapi,
    rules,
)
from scripts.paths import ROOT

_MODULES = (classification, cli, errors, interfaces, metrics, openapi, rules)

GENERATORS: dict[Path, Callable[[], str]] = {
    **{module.PAGE: module.render for module in _MODULES},
    document_schema.PAGE: document_schema.render,
    message_schemas.COMMIT_PAGE: message_schemas.render_commit,
    message_schemas.EVENT_PAGE: message_schemas.render_event,
    message_schemas.CHANGE_PAGE: message_schemas.render_change,
}


def main(argv: Sequence[str] | None = None) -> int:
    """Rewrite the stale files or, with ``--check``, list them and return 1."""
    parser = argparse.ArgumentParser(prog="python -m scripts.docs", description="Regenerate the reference pages.")
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a file is out of date")
    check = parser.parse_args(argv).check
    exit_code = 0
    for path, render in GENERATORS.items():
        text = render()
        if path.exists() and path.read_text(encoding="utf-8") == text:
            continue
        if check:
            sys.stdout.write(f"{path.relative_to(ROOT)} is out of date. Run `make docs`.\n")
            exit_code = 1
        else:
            path.write_text(text, encoding="utf-8")
            sys.stdout.write(f"Wrote {path.relative_to(ROOT)}\n")
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
