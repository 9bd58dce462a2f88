"""Recorded responses of a real server, against which the sandbox is tested.

``python -m tests.real_servers.contract.harness.recording [CASE or GROUP ...]`` records them again from the server at
``APPLY_LEDGER_TEST_INFRAHUB_ADDRESS``. The sandbox follows the newest tested series of Infrahub. For an older series,
only the cases with other responses are recorded, in a file of their own.
"""

import json
import os
import secrets
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx

from ledger.infrahub.versions import NEWEST_TESTED_SERIES, format_series, parse_series
from scripts.paths import ROOT
from tests.real_servers.contract.harness.case import Case
from tests.real_servers.contract.harness.catalog import CASES
from tests.real_servers.contract.harness.comparison import find_differences
from tests.real_servers.contract.harness.session import Target, run_scenario
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.patient_client import PatientClient
from tests.support.servers.probe_kinds import SERVED_FILE, ensure_probe_kinds, fetch_probe_kinds

_FOLDER = ROOT / "tests/real_servers/contract/recorded"

Transcript = list[dict[str, Any]]


def get_recording_file(series: tuple[int, int]) -> Path:
    """Return the file with the responses of a series of Infrahub, which may not exist."""
    return _FOLDER / f"answers-{format_series(series)}.json"


def read_recording(series: tuple[int, int] = NEWEST_TESTED_SERIES) -> dict[str, Transcript]:
    """Return the transcripts of a series by case name. A case that it has not recorded answers as in the newest."""
    transcripts: dict[str, Transcript] = {}
    for path in map(get_recording_file, (NEWEST_TESTED_SERIES, series)):
        if path.exists():
            transcripts |= json.loads(path.read_text(encoding="utf-8"))["cases"]
    return transcripts


@contextmanager
def open_target(url: str, token: str, *, reader: tuple[str, str] | None = None) -> Iterator[Target]:
    """Create a branch for one run of the cases, and remove everything that they created afterwards.

    ``reader`` is a pair of a read-only token and an expired token. If None, a temporary account provides them.
    """
    run = f"p{secrets.token_hex(3)}"
    branch = f"{run}-contract"
    with ExitStack() as stack:
        http = stack.enter_context(PatientClient(url, token=token))
        reader_token, old_token = reader or stack.enter_context(_new_reader(http, f"{run}-reader"))
        target = Target(url, token, reader_token, old_token, branch, run)
        mutation = "mutation B($data: BranchCreateInput!) { BranchCreate(data: $data) { ok } }"
        _execute(http, mutation, {"name": branch})
        target.created.branches[branch] = None
        stack.callback(target.created.remove, http)
        yield target


@contextmanager
def _new_reader(http: httpx.Client, name: str) -> Iterator[tuple[str, str]]:
    """Create an account without a role, and yield a valid and an expired token for it."""
    password = secrets.token_hex(16)
    account = {"name": {"value": name}, "password": {"value": password}}
    created = _execute(http, _NEW_ACCOUNT, account)["CoreAccountCreate"]["object"]["id"]
    try:
        # Use a separate client, so that the login cookies do not affect the administrator's requests.
        with PatientClient(http.base_url) as account_http:
            signed_in = account_http.post("/api/auth/login", json={"username": name, "password": password})
            bearer = {"Authorization": f"Bearer {signed_in.raise_for_status().json()['access_token']}"}
            tokens = [
                _execute(account_http, _NEW_TOKEN, {"name": name, **until}, bearer)["InfrahubAccountTokenCreate"][
                    "object"
                ]
                for until in ({}, {"expiration": "2020-01-01T00:00:00Z"})
            ]
            valid, expired = (str(item["token"]["value"]) for item in tokens)
            try:
                yield valid, expired
            finally:
                for item in tokens:
                    _execute(account_http, _DELETE_TOKEN, {"id": item["id"]}, bearer)
    finally:
        _execute(http, _DELETE_ACCOUNT, {"id": created})


_NEW_ACCOUNT = "mutation A($data: CoreAccountCreateInput!) { CoreAccountCreate(data: $data) { ok object { id } } }"
_DELETE_ACCOUNT = "mutation A($data: DeleteInput!) { CoreAccountDelete(data: $data) { ok } }"
_NEW_TOKEN = """mutation T($data: InfrahubAccountTokenCreateInput!) {
  InfrahubAccountTokenCreate(data: $data) { object { id token { value } } }
}"""
_DELETE_TOKEN = "mutation T($data: InfrahubAccountTokenDeleteInput!) { InfrahubAccountTokenDelete(data: $data) { ok } }"


def _execute(
    http: httpx.Client, text: str, data: dict[str, Any], headers: dict[str, str] | None = None
) -> dict[str, Any]:
    response = http.post("/graphql/main", json={"query": text, "variables": {"data": data}}, headers=headers)
    document: dict[str, Any] = response.json()
    if response.status_code != 200 or "errors" in document:
        raise RuntimeError(f"HTTP {response.status_code}: {response.text[:500]}")
    created: dict[str, Any] = document["data"]
    return created


def run_case(target: Target, case: Case) -> Transcript:
    """Run a case and return its transcript as plain JSON values."""
    transcript: Transcript = json.loads(json.dumps(run_scenario(case.name, case.run, target)))
    return transcript


def write_recording(transcripts: dict[str, Transcript], version: str) -> None:
    """Write one step per line, to keep diffs small."""
    series = parse_series(version)
    newest = {} if series == NEWEST_TESTED_SERIES else read_recording()
    parts = []
    for name in sorted(transcripts):
        if not find_differences(name, transcripts[name], newest.get(name)):
            continue
        steps = ",\n".join(f"   {json.dumps(step, sort_keys=True)}" for step in transcripts[name])
        parts.append(f"  {json.dumps(name)}: [\n{steps}\n  ]")
    body = ",\n".join(parts)
    text = f'{{\n "version": {json.dumps(version)},\n "cases": {{\n{body}\n }}\n}}\n'
    get_recording_file(series).write_text(text, encoding="utf-8")


def write_schema(kinds: dict[str, Any]) -> None:
    """Write one kind per line."""
    parts = []
    for part, items in sorted(kinds.items()):
        lines = ",\n".join(f"  {json.dumps(item, sort_keys=True)}" for item in items)
        parts.append(f" {json.dumps(part)}: [\n{lines}\n ]")
    SERVED_FILE.write_text("{\n" + ",\n".join(parts) + "\n}\n", encoding="utf-8")


def _select_cases(names: list[str]) -> list[Case]:
    return [case for case in CASES.values() if not names or {case.name, case.group} & set(names)]


def main(names: list[str]) -> None:
    """Record the selected cases, and drop the recordings of cases that no longer exist."""
    url = os.environ["APPLY_LEDGER_TEST_INFRAHUB_ADDRESS"]
    token = os.environ["APPLY_LEDGER_TEST_INFRAHUB_TOKEN"]
    ensure_probe_kinds(url, token)
    write_schema(fetch_probe_kinds(url, token))
    version = LiveInfrahub(url, token).fetch_version()
    kept = read_recording(parse_series(version))
    transcripts = {name: kept[name] for name in kept if name in CASES}
    try:
        with open_target(url, token) as target:
            for case in _select_cases(names):
                transcripts[case.name] = run_case(target, case)
    finally:
        write_recording(transcripts, version)
    sys.stdout.write(f"recorded {len(_select_cases(names))} of {len(CASES)} cases on Infrahub {version}\n")


if __name__ == "__main__":
    main(sys.argv[1:])
