"""Drives any `conclave` binary from outside: processes, waiting, ports, clusters and protocol clients.

The compatibility gate runs released binaries through this package, so it may use only what every release has.
"""
