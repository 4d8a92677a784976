"""Handle tokens, certificate authorities, single sign-on and webhooks."""
