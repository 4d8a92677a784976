"""The built-in alert rules. No I/O.

One `RuleSpec` declares all that is known about an alert: its events or thresholds, its wording, its usual causes and
its remedies. Monitoring applies the thresholds and `node.alerts` does the rest.
"""

from typing import Final

from node.monitoring.alert_rules import cluster, databases, failover, nodes, services
from node.monitoring.alert_rules.spec import with_threshold_events

RULES: Final = tuple(
    map(with_threshold_events, (*services.RULES, *databases.RULES, *failover.RULES, *nodes.RULES, *cluster.RULES))
)
SPECS: Final = {one.rule: one for one in RULES}
THRESHOLD_RULES: Final = tuple(one for spec in RULES for one in spec.thresholds)
