"""Types and helpers shared by all layers of a node, by subject. What only one feature needs belongs in its package.

Most features begin with `state`: its `proposer` commits commands to Raft, `freshness` reports how fresh a read is, and
`observed_state` holds the live nodes and the statuses of replicas.
"""
