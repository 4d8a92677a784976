"""Move bytes between clients and replicas: sockets, TLS, pipes, and tunnels to other nodes."""
