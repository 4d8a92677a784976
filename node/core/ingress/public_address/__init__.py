"""Queries about managed DNS and floating IPs, shared by the ingress that drives them and by monitoring. No I/O."""
