"""Answer general questions about data that has copies on other nodes, whatever keeps those copies.

`interface` has the questions: who owns the data, who can take over, and how current each copy is. `postgres`,
`project_volumes` and `file_standby` answer them from the committed state, and `lookup` finds the data of a service or
volume. Placement, routing, volume clean-up, status and the forecast of a node's loss use only `interface` and `lookup`.

A kind whose owner changes without a command also has a controller in `consensus.scheduler`.
"""
