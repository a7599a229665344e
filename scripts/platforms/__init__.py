"""The checks of the platforms other than Linux on x86-64. Start with `check`."""
