"""Helpers that tests and benchmarks share. See tests/README.md."""
