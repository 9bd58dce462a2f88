"""The object, inbox, refusal, verification, worker and event pages."""

from __future__ import annotations

import html
import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.app.queries.reader import SEARCHABLE_KINDS
from ledger.app.tokens import Role
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.core.text import escape_text
from ledger.events.catalog import NewEvent, PlanSealed, new_event
from ledger.plan.canonical import object_key
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow
from ledger.web.dashboard import events as event_pages
from ledger.web.dashboard import inbox as inbox_pages
from ledger.web.dashboard import objects as object_pages
from tests.support.ledgers.audit_scenario import TAG, create_audit_database
from tests.support.ledgers.dashboard_scenario import HOSTILE, OBJECT_PAGES
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import BASE, Served, served
from tests.support.web.visitors import Visitor, visitor

pytestmark = pytest.mark.integration

_TAGS = re.compile(r"<[^>]*>")


def _extract_text(page: str) -> str:
    """Return the text of a page with normalized whitespace."""
    main = page[page.index("<main") :]
    return " ".join(html.unescape(_TAGS.sub(" ", main)).split())


async def _page(user: Visitor, path: str, status: int = 200) -> str:
    response = await user.get(path)
    assert response.status_code == status, response.text
    return response.text


@pytest.mark.rules("G3", "G6", "H16")
@pytest.mark.parametrize("name", ["red", "blue", "green"])
async def test_g06_object_page_shows_origin_of_each_value(site: Served, name: str) -> None:
    path = f"/bindings/1/objects/{OBJECT_PAGES[name]}"
    async with site.client(Role.AUDITOR) as api:
        blame = (await api.get(f"{BASE}{path}/blame")).json()
        history = (await api.get(f"{BASE}{path}/history")).json()
    async with visitor(site, Role.AUDITOR) as auditor:
        page = await _page(auditor, path)
    text = _extract_text(page)
    assert blame["attributes"]
    for entry in [*blame["attributes"], *history["items"]]:
        assert f'href="/bindings/1/events/{entry["position"]}"' in page
        assert f'href="/bindings/1/runs/{entry["run_id"]}"' in page
        assert f'href="/bindings/1/runs/{entry["run_id"]}/operations/{entry["ordinal"]}"' in page
        assert entry["recorded_at"][:19].replace("T", " ") + " UTC" in text
        assert f"{entry['source']} · {escape_text(entry['actor'][:20])}" in text
        assert escape_text(entry["reason"][:60]) in text
    for attribute in blame["attributes"]:
        assert f'title="{attribute["plan_checksum"]}"' in page
        assert f'title="{attribute["operation_id"]}"' in page or attribute["operation_id"] in text
        for earlier in attribute["earlier"]:
            assert f'href="/bindings/1/events/{earlier["position"]}"' in page
        assert not attribute["earlier"] or f"{attribute['earlier_total']} earlier" in text
    for expected in history["items"]:
        assert not expected["message"] or escape_text(expected["message"][:60]) in text
    assert ("its delete was recorded and not executed" in text) == bool(blame["deletes_recorded"])


async def test_object_history_is_paginated(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_pages, "PER_PAGE", 2)
    path = f"/bindings/1/objects/{OBJECT_PAGES['red']}"
    async with site.client(Role.AUDITOR) as api:
        expected = [item["position"] for item in (await api.get(f"{BASE}{path}/history")).json()["items"]]
    actual: list[int] = []
    async with visitor(site, Role.AUDITOR) as auditor:
        next_link: str | None = path
        while next_link:
            page = await _page(auditor, next_link)
            history = page[page.index('id="history"') :]
            actual += [int(text) for text in re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', history)]
            link = re.search(r'rel="next" href="([^"]+)"', history)
            next_link = html.unescape(link[1]).partition("#")[0] if link else None
    assert actual == expected
    assert len(actual) > 2


async def test_object_search_accepts_cli_syntax(site: Served) -> None:
    link = 'href="/bindings/1/objects/node-red"'
    async with visitor(site, Role.AUDITOR) as auditor:
        for identity in ("red", "name=red", "  name=red \r\n\r\n", '{"name": "red"}'):
            page = (await auditor.get("/objects", params={"kind": f" {TAG} ", "identity": identity})).text
            assert link in page, identity
            assert "Recent objects" not in page
        none = _extract_text((await auditor.get("/objects", params={"kind": TAG, "identity": "name=pink"})).text)
        assert "This object is not in the ledger" in none
        elsewhere = await auditor.get("/objects", params={"kind": TAG, "identity": "name=red", "binding": "2"})
        assert link not in elsewhere.text
        for identity in ("=red", "name=a\nname=b", "{", '{"name": NaN}'):
            refused = await auditor.get("/objects", params={"kind": TAG, "identity": identity})
            assert refused.status_code == 422, identity
            assert "Invalid identity" in refused.text
            content = refused.text.split("</main>")[0]
            expected = [html.unescape(_TAGS.sub("", part)) for part in re.findall("<dd[^>]*>(.*?)</dd>", content)]
            assert len(expected) == 5, expected
            assert all(expected), expected
        recent = await _page(auditor, "/objects")
        linked = [await _page(auditor, path) for path in re.findall(r'href="(/bindings/1/objects/[^"]+)"', recent)]
        for name in ("red", "blue", "green", *HOSTILE):
            assert any(f">{OBJECT_PAGES[name][:16]}" in page for page in linked), name
    async with visitor(site, Role.READER) as reader:
        page = (await reader.get("/objects", params={"kind": TAG, "identity": "name=red"})).text
        assert ("Found" in _extract_text(page), "red" in _extract_text(page), link in page) == (True, True, False)


async def test_reference_resolves_to_object_key(site: Served) -> None:
    actual = object_pages.parse_reference({"peer_kind": "LocationRegion", "identity": {"name": "north"}})
    assert actual is not None
    assert actual.key == object_key("LocationRegion", {"name": "north"}).hex()
    for other in (
        "text",
        None,
        {},
        {"peer_kind": 1, "identity": {}},
        {"peer_kind": "a", "identity": {"a": float("nan")}},
    ):
        assert object_pages.parse_reference(other) is None


async def test_inbox_is_paginated(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inbox_pages, "PER_PAGE", 3)
    async with site.client(Role.READER) as api:
        expected = [item["run_id"] for item in (await api.get(f"{BASE}/bindings/1/inbox")).json()["items"]]
    actual: list[str] = []
    async with visitor(site, Role.READER) as reader:
        next_link: str | None = "/inbox?binding=1"
        while next_link:
            page = await _page(reader, next_link)
            actual += re.findall(r'href="/bindings/1/runs/([^"/]+)"', page)
            link = re.search(r'rel="next" href="([^"]+)"', page)
            next_link = html.unescape(link[1]) if link else None
        assert actual == expected
        both = await _page(reader, "/inbox")
        assert "/bindings/1/runs/run-waits" in both
        assert "/bindings/2/runs/run-lost" in both
        assert (await reader.get("/inbox?binding=3")).status_code == 404


async def test_refused_page_lists_findings(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as auditor, visitor(site, Role.READER) as reader:
        page = await _page(auditor, "/refused")
        assert _extract_text(page).count("PeerNotFoundError :") == 5
        assert "55 more: see run-refused" in _extract_text(page)
        assert "plan-commits" in page
        seen = await _page(reader, "/refused")
        assert "plan-commits" not in seen
        assert "Only auditors and operators may see" in _extract_text(seen)
        assert "55 more" in _extract_text(seen)


async def test_workers_and_leases(site: Served) -> None:
    async with visitor(site, Role.READER) as reader, visitor(site, Role.AUDITOR) as auditor:
        text = _extract_text(await _page(reader, "/workers"))
        assert 'href="/bindings/1/events/1"' in await _page(auditor, "/workers")
    assert re.search(r"live host process opened the log at event 1, ", text)
    assert "worker-1" in text
    assert "1 without a writer" in text
    assert re.search(r"infrahub.example:8000 main live host", text)


@pytest.fixture
def audit_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    yield from create_audit_database(postgres18_server)


@asynccontextmanager
async def _auditor(dsns: dict[str, str], *, keys: Path | None = None) -> AsyncIterator[Visitor]:
    async with served(dsns, keys=keys) as site, visitor(site, Role.AUDITOR) as user:
        yield user


async def _forge(dsns: dict[str, str], change: str, *arguments: Any) -> None:
    async with connection_to(dsns["admin"]) as admin:
        await admin.execute("alter table ledger.event disable trigger all")
        await admin.execute(change, *arguments)


def _make_seal_event(row: BindingRow) -> NewEvent:
    """Return an event to append after a checkpoint."""
    seal = PlanSealed(plan_checksum="a" * 64, operations_count=0, lines_root="b" * 64)
    return new_event("plan.sealed", seal, url=row.url, branch=row.branch, n="again")


def _downloads(page: str) -> tuple[str, str]:
    """Return the download links of the checkpoint and the export."""
    actual = sorted(re.findall(r'<a href="(/api/v1/[^"]+)" download>', page))
    assert len(actual) == 2
    return actual[0], actual[1]


@pytest.mark.rules("G8")
async def test_g08_verification_page_shows_checkpoint_coverage(audit_dsns: dict[str, str], tmp_path: Path) -> None:
    key = SigningKey("auditors", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
    (tmp_path / "auditors.pub").write_text(f"{key.public.to_text()}\n")
    async with _auditor(audit_dsns, keys=tmp_path) as auditor:
        assert "no checkpoint" in _extract_text(await _page(auditor, "/verification"))
        async with await Ledger.open(audit_dsns["writer"], allow_unsafe_fsync=True) as ledger:
            [row] = await ledger.list_bindings()
            done = await publish_checkpoint(ledger, row, [key])
            signed = await _page(auditor, "/verification")
            assert "signed up to its head" in _extract_text(signed)
            assert f"covers {done.position} events" in _extract_text(signed)
            assert "auditors" in _extract_text(signed)
            assert all(line in html.unescape(signed) for line in done.note.splitlines())
            note, export = _downloads(signed)
            assert (await auditor.get(note)).text == done.note
            assert (await auditor.get(export)).headers["content-type"] == "application/x-tar"
            await ledger.append_control(row.id, [_make_seal_event(row)])
            assert "1 event since the last checkpoint" in _extract_text(await _page(auditor, "/verification"))
        await _forge(audit_dsns, "update ledger.event set hash = sha256(hash) where position = $1", done.position)
        forged = await _page(auditor, "/verification")
        assert "checkpoint mismatch" in _extract_text(forged)
        assert "The log does not match its last checkpoint: at position" in _extract_text(forged)
        assert 'role="alert"' in forged
        assert 'class="chip bad"' in forged
        await _forge(
            audit_dsns,
            "update ledger.event set body = '{\"position\": \"x\"}' where kind = 'checkpoint.published'",
        )
        assert "unreadable checkpoint" in _extract_text(await _page(auditor, "/verification"))


@pytest.mark.rules("G8")
async def test_g08_unchecked_signature_is_not_confirmed(audit_dsns: dict[str, str]) -> None:
    key = SigningKey("strangers", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
    async with (
        _auditor(audit_dsns) as auditor,
        await Ledger.open(audit_dsns["writer"], allow_unsafe_fsync=True) as ledger,
    ):
        [row] = await ledger.list_bindings()
        done = await publish_checkpoint(ledger, row, [key])
        page = await _page(auditor, "/verification")
        assert "signature not checked" in _extract_text(page)
        assert "signed up to its head" not in page
        assert 'role="alert"' not in page, "the log is not reported as tampered with"
        # A mismatch is reported even if the signature cannot be checked.
        await _forge(audit_dsns, "update ledger.event set hash = sha256(hash) where position = $1", done.position)
        page = await _page(auditor, "/verification")
        assert "checkpoint mismatch" in _extract_text(page)
        assert "signature not checked" not in page


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("{note}", "signed by an unknown key"),
        ("no note", "unreadable signed note"),
        ("moved", "checkpoint mismatch"),
    ],
)
async def test_g08_unknown_key_is_distinguished_from_tampering(
    audit_dsns: dict[str, str], tmp_path: Path, change: str, expected: str
) -> None:
    ours, theirs = (Ed25519PrivateKey.from_private_bytes(bytes([number]) * 32) for number in (1, 2))
    (tmp_path / "auditors.pub").write_text(f"{SigningKey('auditors', ours).public.to_text()}\n")
    async with (
        _auditor(audit_dsns, keys=tmp_path) as auditor,
        await Ledger.open(audit_dsns["writer"], allow_unsafe_fsync=True) as ledger,
    ):
        [row] = await ledger.list_bindings()
        await publish_checkpoint(ledger, row, [SigningKey("strangers", theirs)])
        event = await ledger.get_last_checkpoint(row.id)
        assert event is not None
        body = json.loads(event.body)
        forged = {"{note}": body, "no note": body | {"note": "x"}, "moved": body | {"position": 3}}[change]
        await _forge(
            audit_dsns,
            "update ledger.event set body = $1 where kind = 'checkpoint.published'",
            json.dumps(forged, sort_keys=True, separators=(",", ":")),
        )
        page = _extract_text(await _page(auditor, "/verification"))
        assert expected in page
        assert page.count("this server has no public key") == 0


@pytest.mark.rules("G8")
async def test_g08_event_page_detects_edit(audit_dsns: dict[str, str]) -> None:
    async with _auditor(audit_dsns) as auditor:
        full = await _page(auditor, "/bindings/1/events/5")
        assert "matches the content" in full
        assert "equals the hash of the previous event" in full
        assert 'role="alert"' not in full
        assert "first event" in await _page(auditor, "/bindings/1/events/1")
        await _forge(audit_dsns, "update ledger.event set body = '{ \"a\":1}' where position = 5")
        forged = await _page(auditor, "/bindings/1/events/5")
        assert "this event was changed after it was recorded" in forged
        assert "not canonical JSON" in forged
        await _forge(audit_dsns, "update ledger.event set hash = sha256('x') where position = 5")
        assert "This event does not link to the previous one" in await _page(auditor, "/bindings/1/events/6")
        raw = await auditor.get("/api/v1/bindings/1/events/5/body")
        assert raw.content == b'{ "a":1}'


@pytest.mark.rules("G8")
async def test_g08_event_page_detects_deleted_predecessor(
    audit_dsns: dict[str, str],
) -> None:
    async with _auditor(audit_dsns) as auditor:
        await _forge(audit_dsns, "delete from ledger.event where position = 5")
        page = await _page(auditor, "/bindings/1/events/6")
        assert "This event does not link to the previous one" in page
        assert "differs from the hash of the previous event" in page
        # Claiming to be the first event does not hide the gap.
        await _forge(audit_dsns, "update ledger.event set prev_hash = $1 where position = 6", bytes(32))
        assert "This event does not link to the previous one" in await _page(auditor, "/bindings/1/events/6")


_VALUES = re.compile(r'(?s)aria-label="The body, one value per line">(.*?)</pre>')


async def test_values_cannot_inject_line_breaks(site: Served) -> None:
    hostile = 0
    async with visitor(site, Role.AUDITOR) as auditor:
        events = (await auditor.get(f"{BASE}/bindings/1/events?limit=500")).json()["items"]
        for event in events:
            body = (await auditor.get(f"{BASE}/bindings/1/events/{event['position']}/body")).text
            page = await _page(auditor, f"/bindings/1/events/{event['position']}")
            assert [page.count(char) for char in "\u0085\u2028\u2029"] == [0, 0, 0]
            pretty = _VALUES.search(page)
            assert (pretty is not None) == (len(body.encode()) <= event_pages.MAX_FORMATTED_BYTES)
            if pretty is not None:
                lines = [html.unescape(_TAGS.sub("", line)) for line in pretty[1].removesuffix("\n").split("\n")]
                expected = json.loads(body)
                assert len(lines) == json.dumps(expected, indent=2).count("\n") + 1
                assert json.loads("\n".join(lines)) == expected
                hostile += any("\\u2028" in line for line in lines)
    assert hostile > 0


async def test_deeply_nested_body_is_shown_verbatim(
    audit_dsns: dict[str, str],
) -> None:
    async with _auditor(audit_dsns) as auditor:
        for depth in (900, 5000):
            body = '{"a":' + "[" * depth + "]" * depth + "}"
            await _forge(audit_dsns, "update ledger.event set body = $1 where position = 5", body)
            page = await _page(auditor, "/bindings/1/events/5")
            assert "this event was changed" in page
            assert f"<bdi>{body}</bdi>" in html.unescape(page)
            assert "<bdi>null</bdi>" not in page


async def test_events_are_filtered_by_kind(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_pages, "PER_PAGE", 2)
    async with site.client(Role.AUDITOR) as api:
        all_items = (await api.get(f"{BASE}/bindings/1/events?limit=500")).json()["items"]
    async with visitor(site, Role.AUDITOR) as auditor:
        for kind in SEARCHABLE_KINDS:
            actual: list[int] = []
            next_link: str | None = f"/bindings/1/events?kind={kind}"
            while next_link:
                page = await _page(auditor, next_link)
                actual += [int(text) for text in re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', page)]
                assert f'<option value="{kind}" selected>' in page
                assert ("No event of this kind" in page) == (not actual)
                link = re.search(r'rel="next" href="([^"]+)"', page)
                next_link = html.unescape(link[1]) if link else None
            assert actual == [event["position"] for event in reversed(all_items) if event["kind"] == kind], kind
        upto = await _page(auditor, "/bindings/1/events?kind=plan.committed&until=2")
        assert re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', upto) == ["2"]
        refused = await auditor.get("/bindings/1/events?kind=operation.applied")
        assert (refused.status_code, "the run page lists" in refused.text) == (422, True)


async def test_events_are_listed_backwards_from_any_position(site: Served) -> None:
    async with site.client(Role.AUDITOR) as api:
        head = (await api.get(f"{BASE}/bindings/1")).json()["head_position"]
    async with visitor(site, Role.AUDITOR) as auditor:
        newest = await _page(auditor, "/bindings/1/events")
        shown = [int(text) for text in re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', newest)]
        assert shown == list(range(head, max(0, head - 50), -1))
        some = await _page(auditor, "/bindings/1/events?until=3")
        assert [int(text) for text in re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', some)] == [3, 2, 1]
        assert 'rel="prev"' in some
        assert 'rel="next"' not in some
        beyond = await _page(auditor, f"/bindings/1/events?until={head + 1000}")
        assert [int(t) for t in re.findall(r'<th scope="row" class="n"><a [^>]*>(\d+)</a>', beyond)] == shown
