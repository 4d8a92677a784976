"""Docker's volumes: their names, their places on the host, and their backups."""
