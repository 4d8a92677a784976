"""The steps that run on a host, as root.

The client sends the source of these modules with each connection. They therefore work on a host with any release of
Orca or none, and may import only the standard library and names from each other.
"""

MODULES = ("programs", "daemon", "releases", "ports", "enrollment", "trial", "models", "power", "session")
"""Each imports only from earlier ones."""
