"""The scripted use of a binary, shared by `add` and `check`."""
