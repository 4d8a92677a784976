"""Names of services, and where they lead."""
