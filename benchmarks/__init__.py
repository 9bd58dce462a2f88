"""Benchmarks. See docs/development/benchmarks.md."""
