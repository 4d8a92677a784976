"""Queries about what a user, a webhook or a token that is limited to projects may do."""
