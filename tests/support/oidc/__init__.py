"""A real OpenID Connect provider, and the steps of a user who signs in through it."""
