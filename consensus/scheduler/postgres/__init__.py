"""Plan the members and the replicas of replicated Postgres databases."""
