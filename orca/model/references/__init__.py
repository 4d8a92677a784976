"""References between services: the hosts that a spec or a log line `mentions`, and their `resolution`."""
