"""Runs `conclave` processes, and sends requests to the processes."""
