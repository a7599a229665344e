"""The machines, the network and the two domains."""
