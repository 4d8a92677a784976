"""API endpoints for nodes, gossip, the Raft group, PKI, API tokens and secrets."""
