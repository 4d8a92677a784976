"""What the ingress shares with the proxy, the API and monitoring."""
