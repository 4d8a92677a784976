"""Find the route and the replica for a request, and drain a replica before it stops."""
