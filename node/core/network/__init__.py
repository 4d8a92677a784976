"""A node's own connections: its addresses, its framing, and where it may connect on behalf of a project."""
