"""The relay, which publishes the ledger's events to Kafka."""
