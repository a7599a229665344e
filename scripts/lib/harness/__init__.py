"""Drives any `conclave` binary from outside: processes, waiting, ports and clusters.

The compatibility gate runs released binaries through this package, so it may use only what every release has.
"""
