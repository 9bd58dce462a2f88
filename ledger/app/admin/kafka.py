"""The ``kafka init`` command, which prepares the brokers for an installation."""

from ledger.app.context import Context
from ledger.core.errors import ApplyLedgerError, format_sentence
from ledger.kafka.group import check_group
from ledger.kafka.topics import CreatedTopic, create_topics


async def prepare_brokers(context: Context) -> list[CreatedTopic]:
    """Create the topics that are missing, and return them.

    Raises:
        ConfigurationError: The consumer group belongs to another ledger, or the brokers refused to create a topic.
        UnavailableError: The brokers are unreachable.
    """
    kafka = context.settings.kafka
    if warning := await check_group(kafka, await find_ledger_id(context)):
        context.reporter.warning(f"{warning.message} {format_sentence(warning.next_action)}")
    return await create_topics(kafka)


async def find_ledger_id(context: Context) -> str | None:
    """Return the ledger's id, or None if it cannot be read. Kafka may be set up before the ledger, or elsewhere."""
    try:
        ledger = await context.get_existing_ledger()
        return await ledger.read_id()
    except ApplyLedgerError:
        return None
