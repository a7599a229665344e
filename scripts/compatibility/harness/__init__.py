"""Sends the gate's requests in the protocols that the command line does not speak."""
