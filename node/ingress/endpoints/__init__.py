"""API endpoints for routes and public certificates."""
