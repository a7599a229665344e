"""A client of each protocol, and the load that drives them."""
