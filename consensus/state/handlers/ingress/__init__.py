"""Handle domains, public addresses and the orders of public certificates."""
