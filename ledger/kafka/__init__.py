"""Kafka connections and message formats."""
