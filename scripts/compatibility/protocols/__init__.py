"""Calls the protocols of other software, and records their routes and fields: transit, KMS v2, STS and XKS."""
