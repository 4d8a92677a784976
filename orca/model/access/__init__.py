"""Access to the cluster: tokens, roles, certificate authorities, sessions and single sign-on."""
