"""Serve one client connection: HTTP on the fast or the slow path, or TCP, TLS and UDP passthrough."""
