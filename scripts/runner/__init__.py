"""The runner behind scripts/test, scripts/soak and scripts/release. Start with table.py, which lists every check."""
