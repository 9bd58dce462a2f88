"""A history shows where a long value has changed."""

import pytest

from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from tests.support.harness.network import Network, cli, net
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]


@pytest.mark.slow
async def test_history_shows_a_change_at_the_end_of_a_long_text(net: Network, private_dsns: dict[str, str]) -> None:
    for ending in ("permit", "deny"):
        net.rows["sw1"]["note"] = "rule " * 100 + ending
        await net.sync()

    texts = [net.cli.expect(ExitCode.DONE, "history", *terms) for terms in ((), ("LabDevice", "sw1"))]
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        for path in ("/history", f"/bindings/1/objects/{net.find('sw1')}"):
            page = (await user.get(path)).text
            texts.append(page.partition('<pre class="diff">')[2].partition("</pre>")[0])
    for text in texts:
        assert "rule permit" in text
        assert "rule deny" in text
