"""Single sign-on: the authorization code flow of OpenID Connect, with PKCE.

1. The dashboard or `orca login` asks a node to begin. It gets the provider's URL and a random secret, which it keeps.
2. The user signs in at the provider, which redirects to the client with a code.
3. The client sends the code and its secret to any node. That node redeems the code, validates the ID token, and
   proposes a session: an API token that expires and names the user. From then on the provider is not needed.

The state, the nonce and the PKCE verifier are hashes of the client's secret. A node therefore stores nothing for an
unfinished sign-in, and another node can finish it. A stolen code is useless without the secret, and a code that is
planted in a victim's browser does not match the victim's secret. There are no cookies.

`operations` runs these steps and changes the settings. `provider` speaks the protocol, `identity` reads the claims, and
`validation` checks what an admin enters. `consensus.state.queries.access.sso_access` maps groups and addresses to
rights. `consensus.state.queries.access.sso_users` says who is the same person and what they own, and `views` reports
that.
"""
