"""The networks, addresses and name resolution of containers."""
