"""Corpus cases for invalid manifests and coverage reports."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from tests.security.fuzz.artifacts.checker import CANARY
from tests.security.fuzz.artifacts.corpus.damage import (
    TAG_LINE,
    DamageCase,
    on_artifact,
    on_bytes,
    with_coverage,
    with_coverage_bytes,
    with_manifest,
    with_operations,
)
from tests.security.fuzz.artifacts.files import COVERAGE, MANIFEST, decode_lines, encode_lines, seal


def _covered(name: str, change: Callable[[dict[str, Any]], Any]) -> Callable[[list[Any]], list[Any]]:
    """Change the first coverage line of this action."""

    def damage(lines: list[Any]) -> list[Any]:
        line = next(line for line in lines if line["action"] == name)
        change(line)
        return lines

    return damage


def _unchanged_last(lines: list[Any]) -> list[Any]:
    return sorted(lines, key=lambda line: bool(line["action"] == "none"))


_REVIEW_ONLY = "PlanFormatApplyUnsupportedError"

MANIFESTS = (
    DamageCase("no manifest", lambda run: (run / MANIFEST).unlink(), "format_version"),
    DamageCase("an empty manifest", on_bytes(MANIFEST, lambda data: b""), "format_version"),
    DamageCase("half a manifest", on_bytes(MANIFEST, lambda data: data[: len(data) // 2]), "format_version"),
    DamageCase(
        "a manifest in UTF-16", on_bytes(MANIFEST, lambda data: data.decode().encode("utf-16")), "format_version"
    ),
    DamageCase(
        "a manifest with a byte order mark", on_bytes(MANIFEST, lambda data: b"\xef\xbb\xbf" + data), "format_version"
    ),
    DamageCase("a manifest that is a list", on_bytes(MANIFEST, lambda data: b"[]"), "format_version"),
    DamageCase("a manifest key twice", on_bytes(MANIFEST, lambda data: b'{"run_id":"x",' + data[1:]), "format_version"),
    DamageCase("a manifest that is deep", on_bytes(MANIFEST, lambda data: b'{"a":' * 100_000 + data), "format_version"),
    DamageCase("a future format", with_manifest(format_version=5), "format_version"),
    DamageCase("a format of text", with_manifest(format_version="3"), "format_version"),
    DamageCase("a format of 3.0", with_manifest(format_version=3.0), "format_version"),
    DamageCase("a format of true", with_manifest(format_version=True), "format_version"),
    DamageCase("the format that is only read", with_operations(TAG_LINE + b"\n", format_version=2), _REVIEW_ONLY),
    DamageCase("another run", with_manifest(run_id="20260101T0000-00000000"), "run_binding"),
    DamageCase("a run that leads elsewhere", with_manifest(run_id="../../etc"), "run_binding"),
    DamageCase("another configuration", with_manifest(config_version="other"), "config_version"),
    DamageCase("a configuration of escapes", with_manifest(config_version="\x1b[31m"), "manifest"),
    DamageCase("a count too high", with_manifest(operations_count=7), "operations"),
    DamageCase("a count of 10^400", with_manifest(operations_count=10**400), "operations"),
    DamageCase("a count of true", with_manifest(operations_count=True), "operations"),
    DamageCase("another checksum", with_manifest(plan_checksum="0" * 64), "plan_checksum"),
    DamageCase("no checksum", with_manifest(plan_checksum=...), "plan_checksum"),
    DamageCase("a time without a zone", with_manifest(created_at="2026-07-26T18:04:11"), "manifest"),
    DamageCase("an invalid time", with_manifest(created_at="yesterday"), "manifest"),
    DamageCase(
        "an address with a password",
        with_manifest(destination_binding={"branch": "main", "url": f"http://u:{CANARY}@h:80"}),
        "manifest",
    ),
    DamageCase(
        "an address with a token",
        with_manifest(destination_binding={"branch": "main", "url": f"http://h/?token={CANARY}"}),
        "manifest",
    ),
    DamageCase(
        "a token beside the address",
        with_manifest(destination_binding={"branch": "main", "url": "http://h", "token": CANARY}),
        "manifest",
    ),
    DamageCase(
        "another destination",
        with_manifest(destination_binding={"branch": "main", "url": "http://\u202eevil:8000"}),
        "DestinationBindingMismatchError",
    ),
    DamageCase(
        "an address of 100 000 letters",
        with_manifest(destination_binding={"branch": "main", "url": "http://" + "h" * 100_000}),
        "DestinationBindingMismatchError",
    ),
    DamageCase("half of the registry", with_manifest(config_id="x"), "manifest"),
    DamageCase("snapshots that are not a list", with_manifest(source_snapshot={}), "source_snapshot"),
    DamageCase("a checksum that is not the committed one", with_manifest(note="x"), "CommittedChecksumMismatchError"),
)

COVERAGE_REPORTS = (
    DamageCase("no coverage file", lambda run: (run / COVERAGE).unlink(), "coverage"),
    DamageCase("a coverage byte", on_bytes(COVERAGE, lambda data: data.replace(b'"kind"', b'"kimd"', 1)), "coverage"),
    DamageCase("coverage missing from the manifest", with_manifest(coverage=...), "coverage"),
    DamageCase("other counts", with_manifest(coverage={"digest": "0" * 64, "counts": {}}), "coverage"),
    DamageCase("counts of text", with_manifest(coverage="all of them"), "coverage"),
    DamageCase(
        "a coverage line that is not JSON",
        with_coverage_bytes(lambda data: data.replace(b"no name", b"no\xffname")),
        "invalid-utf8",
    ),
    DamageCase(
        "U+0000 in a coverage line",
        with_coverage_bytes(lambda data: data.replace(b"no name", b"no\\u0000name")),
        "null-character",
    ),
    DamageCase(
        "another spelling of a line",
        with_coverage_bytes(lambda data: data.replace(b"no name", b"no \\u006eame")),
        "NonCanonicalLineError",
    ),
    DamageCase("lines out of order", with_coverage(lambda lines: lines[::-1]), "CoverageInvalidError"),
    DamageCase("an unchanged resource out of order", with_coverage(_unchanged_last), "CoverageInvalidError"),
    DamageCase("a line twice", with_coverage(lambda lines: [lines[0], *lines]), "CoverageInvalidError"),
    DamageCase(
        "a line too few",
        with_coverage(lambda lines: [line for line in lines if line["action"] != "update"]),
        "CoverageInvalidError",
    ),
    DamageCase(
        "an operation that does not exist",
        on_artifact(lambda start: seal(replace(start, operations=encode_lines(decode_lines(start.operations)[1:])))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "an id of another resource",
        with_coverage(_covered("create", lambda line: line.update(identity={"name": "x"}))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "another action than the operation's",
        with_coverage(_covered("create", lambda line: line.update(action="update"))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "an unknown key in a line",
        with_coverage(_covered("none", lambda line: line.update(note="x"))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "a skip without a reason",
        with_coverage(_covered("skip", lambda line: line.pop("reason"))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "shown as one value, written as another",
        with_coverage(_covered("update", lambda line: line["differences"]["description"].update(desired="harmless"))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "shown as a field that is not written",
        with_coverage(_covered("update", lambda line: line["differences"].update(name2={"desired": 1, "observed": 2}))),
        "CoverageInvalidError",
    ),
    DamageCase(
        "shown with another object's id",
        with_coverage(_covered("update", lambda line: line.update(destination_id="another"))),
        "CoverageInvalidError",
    ),
)
