"""Counts the work of one call. See docs/internals/benchmarking.md."""
