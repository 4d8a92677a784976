"""API routes for services, deploys, locks, quotas, git pushes and webhooks."""
