"""The alert rules about replicated databases."""

from typing import Final

from node.monitoring.alert_rules.spec import DAY, GONE, HOST_FAULTS, RuleSpec, SubjectKind
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind, Severity

RULES: Final = (
    RuleSpec(
        rule=AlertRule.DATABASE_DOWN,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({EventKind.DATABASE_DOWN}),
        clears=GONE | {EventKind.DATABASE_UP},
        window_s=7 * DAY,
        unit="service",
        fires="when a replicated database has not accepted writes for 15s",
        headline="The database {name} does not accept writes.",
        causes=(
            ("its primary failed, and no standby can take over", "no commit succeeds", "orca ps {name}"),
            ("no standby streams, so commits wait", "no commit succeeds", "orca logs {name} --tail 50"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.DATABASE_DEGRADED,
        subject=SubjectKind.SERVICE,
        raised_by=frozenset({EventKind.DATABASE_DEGRADED}),
        clears=GONE | {EventKind.DATABASE_PROTECTED},
        window_s=7 * DAY,
        follows=HOST_FAULTS,
        unit="service",
        fires="when a replicated database could not fail over, or one of its members has had a fault, for 30s",
        headline="The database {name} accepts writes, but is not fully protected.",
        causes=(("a member is down, or its disk is full or hangs", "it reports a problem", "orca ps {name}"),),
    ),
    RuleSpec(
        rule=AlertRule.DATABASE_UNMONITORED,
        subject=SubjectKind.SERVICE,
        raised_by=frozenset({EventKind.DATABASE_UNMONITORED}),
        clears=GONE | {EventKind.DATABASE_MONITORED},
        window_s=7 * DAY,
        follows=HOST_FAULTS,
        unit="service",
        fires="when the node of a working primary has not been able to query it for 30s",
        headline="The database {name} works, but Orca cannot query its primary.",
        causes=(
            ("the daemon or Docker on the primary's host is down", "its node reports nothing", "orca nodes"),
            ("Postgres rejects Orca's role and every superuser", "its queries fail", "orca ps {name}"),
        ),
    ),
)
