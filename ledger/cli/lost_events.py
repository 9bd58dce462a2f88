"""The command ``accept-loss``, which lets syncs continue after the ledger's database has lost its latest events."""

from collections.abc import Sequence

import typer

from ledger.app.admin.lost_events import accept_losses
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    ActorOption,
    BranchOption,
    OutputOption,
    ReasonOption,
    UrlOption,
    YesOption,
    ask,
    require_terminal,
)
from ledger.cli.output import OutputFormat, print_next, print_warning, stderr, write_rows
from ledger.core.exit_codes import ExitCode
from ledger.store.lost_events import KnownHead


def accept_loss(
    context: typer.Context,
    reason: ReasonOption = "",
    yes: YesOption = False,
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Let syncs continue after a failover or restore of the ledger's database has lost the latest events.

    After `accept-loss`, sync each source again, because older plans are refused. The ledger may have forgotten recent
    writes, so each source's first plan could create duplicates. That plan waits until you review it and run `approve`.
    """
    if not yes:
        require_terminal("the loss", "add --yes to continue without asking")
    confirm = None if yes else _confirm
    heads = call_app(
        context,
        lambda app: accept_losses(app, reason=reason, warn=print_warning, url=url, branch=branch, confirm=confirm),
        actor=actor,
    )
    if not heads:
        stderr.print("Nothing was changed.")
        return ExitCode.REFUSED
    rows = [
        {"binding": str(head.binding), "position": head.position, "head_hash": head.hash.hex(), "origin": head.origin}
        for head in heads
    ]
    write_rows(rows, output, stream="losses", columns=("binding", "position", "origin"))
    print_warning(
        "Any token that was revoked shortly before the events were lost is valid again. Revoke those tokens now."
    )
    stderr.print("Recent freezes, rejections and pauses may also have been lost. Repeat them too.")
    stderr.print(
        "Lost commits cannot be recovered, even from Kafka. Ask the people who committed those plans to plan again."
    )
    stderr.print(
        "The next plan of each source will wait for a decision. Before you approve or confirm a plan, check that it "
        "creates no duplicate objects."
    )
    print_next("apply-ledger token list")
    return ExitCode.DONE


def _confirm(heads: Sequence[KnownHead]) -> bool:
    for head in heads:
        print_warning(head.build_error().message)
    return ask("Continue without these events?")
