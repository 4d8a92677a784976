"""Deploys from git: by a push to a node, or by a webhook."""
