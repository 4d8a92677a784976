"""Projects as the API shows them, their quotas, and their adoption from Docker Compose."""
