"""Requests that no SDK would send."""
