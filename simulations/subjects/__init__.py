"""The node interface that scenarios and checkers use, and adapters for other Raft engines.

`raft_engine_interface` defines a node as clients see it. `pysyncobj` implements it with PySyncObj 0.3 on virtual time,
as a negative control and baseline. Product code must not import it: PySyncObj acknowledges writes that are not on disk,
and loses its term and vote on restart. The checkers must detect that.
"""
