"""The commands about routes, domains, certificates and the public address."""
