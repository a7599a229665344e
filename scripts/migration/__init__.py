"""Makes and checks the fixture for `conclave migrate`."""
