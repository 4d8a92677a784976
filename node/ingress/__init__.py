"""Connect the proxy (`node.proxy`) to the cluster. `setup` connects the components and drains replicas.

`route_builder`, `incremental_route_builder` and `route_publisher` turn the state into the proxy's route table, and
`route_views` explains it. `certificates` supplies TLS certificates, using `acme` for public ones. `managed_dns` and
`floating_ip` send clients to the nodes whose ingress works, which each reports in `local_ingress`. `own_routes` adds
the routes that lead to the daemon itself.
"""
