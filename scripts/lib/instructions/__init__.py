"""Counts the instructions of an operation with callgrind, for scripts/benchmarks/instructions."""
