"""An upgrade repeats no notification, and loses none.

Version 0.8.0 has written ``tests/data/outbox-0.8.0``, which has the rows of a ledger with the receiver ``ops``. Each
source is named after its part in the scenario:

1. The receiver was told of a conflict (``rival``), two outages (``down``, ``mended``), two failed runs (``refused``,
   ``denied``), a problem (``invalid``), a proposal (``proposed``) and a rejection (``tags``). ``sheet`` had the warning
   that its column ``description`` is not mapped.
2. The receiver went down. An outage (``unsent``) and two requests (``waiting``, ``replaced``) stayed in the outbox.
3. The worker stopped. Then ``refused`` was refused again, ``unseen`` began to fail, ``rival`` had a second conflict,
   and ``replaced``, ``denied`` and ``mended`` made new requests.
"""

import asyncio
import lzma
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from ledger.app.settings import NotificationSettings
from ledger.app.worker.notifications.notifier import Notifier
from ledger.app.worker.notifications.outbox import RunFailure
from ledger.app.worker.notifications.upgrade import upgrade_outbox
from ledger.database.migrate import migrate
from ledger.lifecycle.sync_status import PassSummary, SyncTarget
from ledger.plan.report import UnmappedColumn, UnmappedValues
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.ledgers.archives import get_archive, restore_ledger, unpack
from tests.support.servers.webhook import Webhook

URL = "http://127.0.0.1:40799"


@pytest.fixture
async def ledger(empty_dsn: str, tmp_path: Path) -> AsyncIterator[Ledger]:
    release, scratch = tmp_path / "release", tmp_path / "migrations"
    scratch.mkdir()
    unpack(get_archive("0.8.0"), release)  # For its list of migrations. The rows are replaced.
    (release / "ledger.sql").write_bytes(lzma.decompress((ROOT / "tests/data/outbox-0.8.0/ledger.sql.xz").read_bytes()))
    await restore_ledger(release, empty_dsn, scratch)
    await migrate(empty_dsn)
    async with await Ledger.open(empty_dsn, allow_unsafe_fsync=True) as opened:
        yield opened


def target(source: str) -> SyncTarget:
    return SyncTarget(source, URL, "main")


async def record_unmapped(ledger: Ledger, source: str, *names: str) -> None:
    columns = tuple(UnmappedColumn(table="tags", name=name, cause="filled") for name in names)
    summary = PassSummary(unmapped=UnmappedValues(config_file="sheet.yml", columns=columns))
    await ledger.syncs.record_pass(target(source), is_idle=True, summary=summary)


@pytest.mark.slow
async def test_upgrade_repeats_and_loses_no_notification(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    async def poll() -> list[str]:
        notifier = Notifier(NotificationSettings(name="ops"), "https://ledger.example")
        await notifier.collect(ledger)
        assert await notifier.deliver(ledger, asyncio.Event())
        return [sent["title"] for sent in webhook.drain()]

    _, document, _ = await ledger.workers.read_outbox("ops")
    denied = (await upgrade_outbox(ledger, document)).syncs[target("denied")]
    assert denied.run_failures == {RunFailure(operation_id="op_110ff11b32faef28")}

    with Webhook() as webhook:
        monkeypatch.setenv("APPRISE_URL", webhook.url)
        first, second, *others = await poll()
        # These are the messages that 0.8.0 itself sends from this state.
        assert (first, second) == ("Decision needed: waiting", "Sync failing: unsent")
        assert sorted(others) == [
            "Decision needed: denied",
            "Decision needed: mended",
            "Decision needed: replaced",
            f"New conflict: {URL} [main]",
            "Sync failing: unseen",
            "Sync recovered: denied",
            "Sync recovered: mended",
        ]

        # The first passes of the new version find the same, but record it with codes and columns.
        for source in ("down", "unsent", "unseen"):
            await ledger.syncs.record_pass(target(source), error="The file is missing.", error_code="SourceError")
        await record_unmapped(ledger, "sheet", "description")
        assert await poll() == []

        await ledger.syncs.record_pass(target("down"), is_idle=True)
        await record_unmapped(ledger, "owner", "colour")
        await record_unmapped(ledger, "sheet", "description", "colour")
        assert sorted(await poll()) == ["Sync recovered: down", "Values not mapped: owner", "Values not mapped: sheet"]
