"""Launchers for real Kafka and Infrahub servers."""
