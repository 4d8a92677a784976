"""Report how long the output of each service waits for a standby.

Output waits on the node that it leaves from, which can be any. So each node keeps its own `recent_waits`, and the node
that is asked for a status collects them (`collector`). Nothing is gossiped, because the figures change with each
request. Output that a permit releases at once has not waited, and is not counted.
"""
