"""A year in half an hour: all features together, under faults and the steps of the guides. See jepsen/README.md.

Start with `scenario`: a `deployment` serves the `clients` while the `steps` of a `plan` run, and the `judge` reads the
`history` after each step.
"""
