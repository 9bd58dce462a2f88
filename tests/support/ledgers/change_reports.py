"""Read the changes and the change report of the first destination in a ledger."""

import html
import re

from ledger.audit.history.changes import ChangeFilter, FieldChange, iter_pages, resolve_filter
from ledger.audit.report.render import stream_report
from ledger.store.changes import Selection
from ledger.store.ledger import Ledger

ALL = ChangeFilter()


async def select(ledger: Ledger, where: ChangeFilter) -> list[Selection]:
    await ledger.projections.catch_up()
    return await resolve_filter(ledger, (await ledger.bindings.list_all())[:1], where)


async def read(ledger: Ledger, where: ChangeFilter = ALL) -> list[FieldChange]:
    return [change async for page in iter_pages(ledger, await select(ledger, where)) for change in page]


async def read_report(ledger: Ledger, where: ChangeFilter = ALL) -> dict[str, str]:
    """Return the text of each section by its id, the red notice under "failure", and the whole report under "all"."""
    [selection] = await select(ledger, where)
    document = "".join([chunk async for chunk in stream_report(ledger, where, selection)])
    assert not re.search(r"<script|<img|<link|\u202e", document)
    parts = [("all", document), *re.findall(r'<section id="(\w+)">(.*?)</section>', document, re.DOTALL)]
    parts += re.findall(r'<div class="(failure)">(.*?)</div>', document, re.DOTALL)
    return {name: " ".join(html.unescape(re.sub(r"<[^>]*>", " ", part)).split()) for name, part in parts}
