"""Parse and rewrite HTTP/1.1 messages. The fast and the slow path share these rules."""
