"""Ten years of one cluster whose CA's key is deleted, with people who do only what the calendar tells them.

The cluster time follows no jump of a running clock, so every process restarts at each simulated date.
"""
