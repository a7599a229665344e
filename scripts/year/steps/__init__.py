"""The faults, and the steps of the guides."""
