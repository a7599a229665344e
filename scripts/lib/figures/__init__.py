"""Writes the measured figures of the documents from the results of scripts/release."""
