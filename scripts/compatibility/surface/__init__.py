"""Reads the facts of the public surface, and compares the facts with a release."""
