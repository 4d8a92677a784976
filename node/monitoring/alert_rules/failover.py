"""The alert rules about the volumes of a whole project. Each is raised for one of its services."""

from typing import Final

from node.monitoring.alert_rules.spec import DAY, GONE, HOST_FAULTS, RuleSpec, SubjectKind
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind, Severity

RULES: Final = (
    RuleSpec(
        rule=AlertRule.FAILOVER_DOWN,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({EventKind.FAILOVER_DOWN}),
        clears=GONE | {EventKind.FAILOVER_UP},
        window_s=7 * DAY,
        unit="service",
        fires="when a project that fails over has had no working owner, or no standby to confirm writes, for 15s",
        headline="The project of {name} cannot confirm writes, so modifying requests fail.",
        causes=(
            ("its owner failed, and no standby can take over", "no write is confirmed", "orca status {name}"),
            ("no standby follows the owner, so responses wait", "no write is confirmed", "orca volume ls"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.FAILOVER_DEGRADED,
        subject=SubjectKind.SERVICE,
        raised_by=frozenset({EventKind.FAILOVER_DEGRADED}),
        clears=GONE | {EventKind.FAILOVER_PROTECTED},
        window_s=7 * DAY,
        follows=HOST_FAULTS,
        unit="service",
        fires="when a project or one of its volumes could not fail over, or a copy has had a fault, for 30s",
        headline="The project of {name} works, but is not fully protected.",
        causes=(
            ("a standby is down, full or damaged", "it reports a problem", "orca status {name}"),
            ("a volume cannot enter the pool, or no node suits a standby", "it reports a problem", "orca volume ls"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.FAILOVER_SLOW,
        subject=SubjectKind.SERVICE,
        raised_by=frozenset({EventKind.FAILOVER_SLOW}),
        clears=GONE | {EventKind.FAILOVER_CAUGHT_UP},
        window_s=7 * DAY,
        unit="service",
        fires="when held responses have repeatedly waited 5s or more for a standby, or timed out, for 150s",
        headline="Replication delays the modifying requests of the project of {name}.",
        causes=(
            ("it writes faster than a standby can receive", "responses wait for a standby", "orca status {name}"),
            ("a standby's disk or network is slow or stalls", "responses wait for a standby", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.RESTORE_STALLED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({EventKind.RESTORE_STALLED}),
        clears=frozenset({EventKind.RESTORE_RESUMED, EventKind.SERVICE_REMOVED}),
        window_s=7 * DAY,
        unit="service",
        fires="when a restore has waited for its snapshots' node, or failed to put the earlier data back, for 3m",
        headline="The project of {name} is stopped for a restore that does not advance.",
        causes=(("the node with its data is down, full or damaged", "the restore has stalled", "orca volume ls"),),
    ),
    RuleSpec(
        rule=AlertRule.UPDATE_FAILED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({EventKind.UPDATE_FAILED}),
        clears=frozenset({EventKind.UPDATE_RECOVERED, EventKind.SERVICE_REMOVED}),
        window_s=7 * DAY,
        unit="service",
        fires="when an update cannot bring back the earlier release, or keeps clients out for 2m beyond its downtime",
        headline="An update has left the project of {name} out of service.",
        causes=(
            ("the earlier release does not start", "the update has failed", "orca status {name}"),
            ("the node with its data is down, full or damaged", "the update has failed", "orca volume ls"),
        ),
    ),
)
