"""Container images across the cluster: every revision runs one exact image.

A deploy turns each image name into a *pin* (`orca.model.images.pins`). `tag_resolution` resolves the name on this node
or in its registry, `peer_rpc` asks other nodes, and `pin_policy` decides whether the result replaces the service's
current pin; `deploy_pinning` drives the three. A node that starts a replica looks for the pinned image on its engine,
then in the registry, then on its peers, and never falls back to the name.

There are three background tasks. `late_pinning` pins unpinned revisions from their running containers. `replication`
keeps images that are in no registry on two nodes. `garbage_collection` removes the images that Orca built or pulled
once no retained revision needs them.
"""
