"""Creation of uniquely named topics with the production settings."""

from __future__ import annotations

import uuid

from consumers.service.topics import TopicSettings, create_topics


async def new_topics(brokers: str) -> TopicSettings:
    """Create a commit topic and an event topic with one partition each."""
    name = uuid.uuid4().hex[:8]
    settings = TopicSettings(
        brokers=brokers, commits_topic=f"commits-{name}", events_topic=f"events-{name}", partitions=1
    )
    await create_topics(settings)
    return settings
