"""Container images across the cluster: every revision runs one exact image.

A deploy turns each image name into a *pin* (`orca.model.image_pin`). `lookup` finds what the name means on this node
or in its registry, `peers` asks other nodes, and `policy` decides whether that replaces the service's present pin;
`resolver` drives the three. A node that starts a replica looks for the pinned image on its engine, then in the
registry, then on its peers, and never falls back to the name.

Three background tasks complete this. `late_pinning` pins revisions that have no pin from the containers that run
them. `replication` keeps images that no registry has on two nodes. `collection` removes the images that Orca built or
pulled once no retained revision needs them.

Pins need schema 2. Until it is in force, a changed image is deployed under an alias: a name that only it has.
"""
