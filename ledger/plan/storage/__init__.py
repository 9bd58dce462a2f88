"""Durable files and Parquet snapshots."""
