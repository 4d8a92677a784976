"""Scale services that have a `[service.scale]` section to match their load.

The leader reads metrics that all nodes already keep (`node.monitoring.timeseries`): replica CPU usage and proxy request
rates (`load_metrics.py`). `consensus.scheduler.autoscaling` decides the count, and each change is one command that
includes its reason, shown by `orca why` and `orca events`. A new leader continues from the current count.

Manual and automatic scaling do not conflict. `orca scale` sets a count within the service's limits and the autoscaler
continues from there: up immediately, down after five minutes. Deploys and rollbacks keep the count.

A service that may scale to zero *sleeps* after an idle period; the proxies and the service-to-service relay track usage
(`node.proxy.routing.idle_tracking`). Any node that receives a request for a sleeping service wakes it
(`scale_from_zero.py`), and the request waits for the first replica.

A service held back by its maximum, a quota or node capacity raises the `scale-limit` alert.
"""
