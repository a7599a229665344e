"""Clients without a certificate, through the agent and through SigV4."""
