"""API endpoints for volumes, switchovers, Compose adoption and backups."""
