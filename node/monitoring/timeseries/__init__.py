"""A node's metrics over time, and the events recorded when one crosses a threshold.

**Storage.** Every second, `recorder.py` samples the node (CPU, memory, disk, store), each of its replicas, and each
service that its proxy served. A *series* is one metric of one subject. The store keeps every second of the last ten
minutes, and the mean and peak of every minute of the last seven days, as two records a minute for all series together
(`aggregation.py`, `store.py`). A node with very many series keeps fewer days: the total never exceeds
`SERIES_BYTES_MAX`, and nothing is written while the store is nearly full. A crash loses the current minute. Runtimes
are polled for each replica every `POLL_S`, at most `POLLS_PER_S` times a second. Between polls a replica's last values
are repeated; its CPU usage is the mean since the previous poll.

**Thresholds.** `thresholds.py` has a rule for each monitored metric: the value and duration at which it fires, and
those at which it recovers. Both become events (`figure.exceeded`, then `figure.settled`), so any node can derive alerts
from them as from other events. Active breaches survive a restart. A metric that has not been measured for `GONE_S`
counts as recovered, except for error rates and latencies, which only successful requests can show to have recovered.

**Traffic.** `traffic_windows.py` measures a route over a window that fits its traffic, and `request_rates.py` pools the
requests of all nodes where one has too few.

**Clocks.** Every minute the node compares its clock with one peer's, and takes the median of the recent offsets. If
there are only two nodes, either may be wrong, so both report the skew.
"""
