"""Receive committed plans, apply them to Infrahub, and publish the resulting events to Kafka."""
