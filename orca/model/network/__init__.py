"""The hosts, networks and firewalls that decide what a service can reach, and what can reach it."""
