"""The cluster services that all other features build on. `setup` connects them.

`membership` finds nodes through gossip, `pki` admits and authenticates them, and `replication` manages the Raft group.
`secrets` stores encrypted values, and `node_admin_and_placement` labels, cordons and drains nodes. `fact_publisher` and
`registration` publish this node's own data.
"""
