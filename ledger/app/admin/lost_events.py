"""Find the events that a log has lost, and record that an administrator has accepted their loss (ADR 0053).

A log can lose its newest events, for example in a database failover. When apply-ledger detects a loss, it stops
applying plans, signing checkpoints and relaying events to Kafka for that log. These tasks resume once an administrator
accepts the loss, which means agreeing to continue without the lost events.

A loss that only a Kafka topic shows stops only the relay, because other clients may publish to the topic. ``doctor``
and ``accept-loss`` read the topics themselves, so that an administrator can deal with such a loss before any worker
starts.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from ledger.app.context import Context
from ledger.app.lookup import parse_url_option
from ledger.app.runs.submit import validate_reason
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, NotFoundError, UnavailableError, UsageError
from ledger.core.text import join_reasons
from ledger.events.bodies.destination import LossAccepted
from ledger.store.ledger import Ledger
from ledger.store.lost_events import KnownHead, select_highest


@dataclass(frozen=True, slots=True)
class UncheckedTopic:
    """A Kafka topic that could not be read, and may therefore show a loss that has not been found."""

    name: str
    error: ConfigurationError | UnavailableError

    @property
    def message(self) -> str:
        """The warning for the user, including the cause."""
        return f"Kafka topic '{self.name}' was not checked for events that the ledger has lost. {self.error.message}"


@dataclass(frozen=True, slots=True)
class Losses:
    """The lost heads, highest first, and the topics that the search had to leave out."""

    heads: list[KnownHead]
    unchecked_topics: list[UncheckedTopic]


async def find_losses(context: Context, ledger: Ledger) -> Losses:
    """Find the lost heads that this host, another process or a Kafka topic knows. This changes nothing."""
    heads = await context.witness.find_lost_heads(ledger)
    unchecked_topics = []
    kafka = context.settings.kafka
    if kafka.is_configured:
        from consumers.relay import read_published_heads  # aiokafka is slow to load.

        for topic in kafka.relayed_topics:
            try:
                published = await read_published_heads(kafka, topic)
            except (ConfigurationError, UnavailableError) as error:
                unchecked_topics.append(UncheckedTopic(topic, error))
            else:
                heads += await _select_lost_heads(context, ledger, published)
    heads.sort(key=lambda head: head.position, reverse=True)
    return Losses(heads, unchecked_topics)


async def _select_lost_heads(context: Context, ledger: Ledger, published: Sequence[KnownHead]) -> list[KnownHead]:
    # A backup can be older than a branch's whole log, so the declared destinations count too. Events about any other
    # binding may come from another ledger that shares the topic. Accepting their loss would stop that ledger's relay.
    own_bindings = {row.binding for row in await ledger.bindings.list_all()}
    for destination in context.settings.destination:
        own_bindings.add(destination.binding)

    lost: list[KnownHead] = []
    for head in published:
        if head.binding in own_bindings:
            comparison = await ledger.losses.compare_heads(head.binding, [head])
            lost += comparison.lost
    return lost


async def accept_losses(
    context: Context,
    *,
    reason: str,
    warn: Callable[[str], None],
    url: str | None = None,
    branch: str | None = None,
    confirm: Callable[[Sequence[KnownHead]], bool] | None = None,
) -> list[KnownHead]:
    """Append ``loss.accepted`` to each log that has lost a head, according to :func:`find_losses`.

    Return the highest abandoned head of each log. ``confirm`` gets the same list first, and can decline it. ``warn``
    gets a message for each Kafka topic that cannot be read. Such a topic does not prevent accepting the other losses.

    Raises:
        UsageError: The reason is empty.
        NotFoundError: No selected log is known to have lost events.
        LedgerPermissionError: The login does not have the writer role.
    """
    validate_reason(context, reason)
    if not reason.strip():
        raise UsageError(
            "A reason is required to accept the loss of events.", next_action="say what happened with --reason"
        )
    ledger = await context.get_existing_ledger()
    losses = await find_losses(context, ledger)
    for topic in losses.unchecked_topics:
        warn(topic.message)
    heads = [head for head in losses.heads if _is_selected(context, head.binding, url, branch)]
    if not heads:
        advice = ["check --url and --branch, or run this in the folder of the command that noticed the loss"]
        if losses.unchecked_topics:
            advice.append("to check Kafka too, use the [kafka] settings of a worker while the brokers are reachable")
        raise NotFoundError("No log is known to have lost events.", next_action=join_reasons(advice))
    highest = select_highest(heads)
    if confirm is not None and not confirm(highest):
        return []

    principal = await ledger.inbox.attribute(context.principal)
    for head in heads:  # Accepting a log's first lost head usually covers its other heads, which then need no event.
        await ledger.losses.report_lost_head(head)
        body = LossAccepted(
            head_position=head.position, head_hash=head.hash.hex(), reason=reason, **principal.to_fields()
        )
        binding_id = await ledger.bindings.register(head.binding)
        await ledger.losses.accept(binding_id, body, settle=context.settings.writer.settle_seconds)
    return highest


def _is_selected(context: Context, binding: DestinationBinding, url: str | None, branch: str | None) -> bool:
    selected = DestinationBinding(url=parse_url_option(url) if url else binding.url, branch=branch or binding.branch)
    return context.settings.resolve_alias(selected) == context.settings.resolve_alias(binding)
