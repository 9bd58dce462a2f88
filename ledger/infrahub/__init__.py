"""The Infrahub client.

A request goes from ``reader`` or ``destination`` through ``gateway`` (connection, lease check, retries, redaction).
``responses`` decides what the response proves. infrahub-sdk sends mutations and downloads the schema.
"""
