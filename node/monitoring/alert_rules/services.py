"""Alert rules about one service. Of those with a symptom, the first that fires represents the others."""

from typing import Final

from node.monitoring.alert_rules.spec import DAY, GONE, MINUTE, REPLICA_GONE, RuleSpec, SubjectKind, ThresholdRule
from orca.model.alerts.remedies import RemedyAction
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.events import EventKind, Severity
from orca.model.spec.job_derivation import RUN_OVERDUE, RUN_TIMED_OUT

ERROR_STREAK: Final = "error_streak"
STALL_STREAK: Final = "stall_streak"
SERVICE_BLOCKED: Final = "blocked_replicas"
REJECTED_PATHS: Final = "rejected_requests"
SERVER_EXITED: Final = "server_exited"
LEFT_STOPPED: Final = "left_stopped"
STALLED_FOR: Final = "stalled_s"
ERROR_SHARE: Final = ThresholdRule(
    figure="error_share",
    warn=0.05,
    clear=0.02,
    error=0.25,
    hold_s=20.0,
    outlasts_silence=True,
    text="{percent} of responses were 5xx errors recently, on its worst route",
)
LATENCY_P95: Final = ThresholdRule(
    figure="latency_p95_s",
    warn=2.5,
    clear=1.0,
    error=10.0,
    becomes_warning=True,
    outlasts_silence=True,
    text="{duration} p95 latency recently, on its worst route",
)
_K = EventKind
_FIXED: Final = GONE | {_K.ROLLOUT_COMPLETED}


def _fault(figure: str, text: str, hold_s: float = 0.0) -> ThresholdRule:
    """Return the thresholds of a metric that is only reported while something is broken."""
    return ThresholdRule(
        figure=figure,
        is_sparse=True,
        warn=1.0,
        clear=0.5,
        hold_s=hold_s,
        calm_s=0.0,
        severity=Severity.ERROR,
        text=text,
    )


RULES: Final = (
    RuleSpec(
        rule=AlertRule.VOLUME_LOST,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.VOLUME_LOST}),
        clears=frozenset({_K.SERVICE_REMOVED, _K.VOLUME_RECOVERED}),
        unit="service",
        headline="{name} cannot start until its data is restored or an empty volume is accepted.",
        symptom="cannot start",
        began="lost its data",
        causes=(
            ("its node was removed, or the volume was deleted", "its data is missing", "orca backup ls"),
            ("the disk that holds its data is not mounted", "its data is missing", "orca why {name}"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.OUT_OF_MEMORY,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.ALLOCATION_EXITED, _K.FIGURE_EXCEEDED}),
        clears=_FIXED,
        clears_replica=frozenset({_K.ALLOCATION_STOPPED}),
        calm_s=30 * MINUTE,
        is_out_of_memory=True,
        spans_runs=True,
        fires="when the kernel kills a replica, or one of its processes, for lack of memory",
        headline="{name} was OOM-killed {times}: {replicas} on {where}.",
        symptom="was OOM-killed",
        began="was OOM-killed",
        causes=(
            ("its memory limit is too low", "it was OOM-killed", "orca stats {name}"),
            ("it is leaking memory", "it was OOM-killed", "orca logs {name} --tail 50"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RAISE_MEMORY}),
    ),
    RuleSpec(
        rule=AlertRule.START_FAILED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.ALLOCATION_START_FAILED}),
        clears=_FIXED,
        clears_replica=REPLICA_GONE | {_K.ALLOCATION_READY, _K.ALLOCATION_STARTED},
        count=2,
        window_s=15 * MINUTE,
        headline="{name} failed to start {times}: {replicas} on {where}.",
        symptom="cannot start",
        began="failed to start",
        causes=(("the runtime rejected it", "it failed to start", "orca events --service {name}"),),
        remedies=frozenset({RemedyAction.ROLLBACK}),
    ),
    RuleSpec(
        rule=AlertRule.CRASH_LOOP,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.ALLOCATION_RESTARTING}),
        clears=_FIXED,
        clears_replica=REPLICA_GONE,
        count=3,
        calm_s=10 * MINUTE,
        is_out_of_memory=False,
        raised_at=frozenset({Severity.WARNING, Severity.ERROR}),  # a restart after the host's reboot is informational
        headline="{name} restarted {times}: {replicas} on {where}.",
        symptom="keeps restarting",
        began="began to restart repeatedly",
        causes=(("failing health checks are restarting it", "it was restarted", "orca events --service {name}"),),
        remedies=frozenset({RemedyAction.ROLLBACK}),
    ),
    RuleSpec(
        rule=AlertRule.COPY_FAILED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.ALLOCATION_FAILED}),
        clears=_FIXED | {_K.SERVICE_DEPLOYED, _K.SERVICE_RESTARTED, _K.SERVICE_ROLLED_BACK},
        spans_runs=True,
        headline="{name} failed permanently: {replicas} on {where}.",
        symptom="failed",
        began="failed",
        causes=(("its task failed", "it failed permanently", "orca logs {name} --tail 50"),),
        remedies=frozenset({RemedyAction.ROLLBACK}),
    ),
    RuleSpec(
        rule=AlertRule.ROLLOUT_FAILED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.ROLLOUT_FAILED}),
        clears=_FIXED | {_K.SERVICE_DEPLOYED, _K.SERVICE_ROLLED_BACK},
        spans_runs=True,
        headline="A rollout of {name} failed.",
        symptom="failed to roll out",
        began="failed to roll out",
        causes=(
            ("its new replicas did not become healthy", "the rollout failed", "orca logs {name} --tail 50"),
            ("there is no capacity for its new replicas", "the rollout failed", "orca why {name}"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK}),
    ),
    RuleSpec(
        rule=AlertRule.SERVICE_BLOCKED,
        subject=SubjectKind.SERVICE,
        thresholds=(_fault(SERVICE_BLOCKED, "{number} of its replicas cannot be placed", hold_s=30.0),),
        headline="{name} is down, and no node can run it.",
        symptom="is down",
        began="had no node to run on",
        causes=(("no node can run it", "the scheduler found none", "orca why {name}"),),
    ),
    RuleSpec(
        rule=AlertRule.SERVER_EXITED,
        subject=SubjectKind.SERVICE,
        thresholds=(_fault(SERVER_EXITED, "it exited with code 0, and is not restarted", hold_s=5.0),),
        fires="when a replica that is not a one-shot exits with code 0, and its policy does not restart it",
        headline="{name} exited with code 0 and stays down.",
        symptom="has exited and stays down",
        began="exited",
        causes=(("it was shut down, and lacks `restart: always`", "its exit code is 0", "orca restart {name}"),),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RESTART}),
    ),
    RuleSpec(
        rule=AlertRule.LEFT_STOPPED,
        subject=SubjectKind.SERVICE,
        # A nightly backup that stops a database for a few minutes should wake nobody.
        thresholds=(_fault(LEFT_STOPPED, "it was stopped with `docker stop`", hold_s=5 * MINUTE),),
        fires="when a replica that `docker stop` has stopped is not started within 5 minutes",
        headline="{name} was stopped with `docker stop`, and has not been started since.",
        causes=(
            ("a backup tool has stopped it, and has not finished", "Docker sent its stop signal", "orca ps {name}"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.UNHEALTHY,
        subject=SubjectKind.SERVICE,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.ALLOCATION_UNHEALTHY}),
        clears=GONE,
        clears_replica=REPLICA_GONE | {_K.ALLOCATION_READY},
        window_s=60 * MINUTE,
        hold_s=30,
        hidden_by=(AlertRule.CRASH_LOOP, AlertRule.OUT_OF_MEMORY),
        headline="{name} failed its health checks: {replicas} on {where}.",
        symptom="fails its health check",
        began="failed its health check",
        causes=(
            ("the program is not responding or returns errors", "its health checks fail", "orca logs {name} --tail 50"),
            ("it responds more slowly than the health check allows", "its health checks fail", "orca stats {name}"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RESTART}),
    ),
    RuleSpec(
        rule=AlertRule.ERROR_SURGE,
        subject=SubjectKind.SERVICE,
        thresholds=(
            ERROR_SHARE,
            # A total failure needs no minute of statistics. It stays long enough for the share to take over.
            ThresholdRule(
                figure=ERROR_STREAK,
                warn=5.0,
                clear=1.0,
                hold_s=3.0,
                calm_s=30.0,
                severity=Severity.ERROR,
                outlasts_silence=True,
                text="{number} responses in a row were 5xx errors",
            ),
        ),
        hidden_by=(AlertRule.CRASH_LOOP, AlertRule.OUT_OF_MEMORY, AlertRule.START_FAILED),
        headline="{name} has a high 5xx error rate, measured by the proxy on {where}.",
        symptom="returns 5xx errors",
        began="began to return errors",
        causes=(
            ("the program or one of its dependencies is failing", "it returns errors", "orca logs {name} --tail 50"),
            ("its replicas are not responding", "the proxy then returns the errors", "orca ps {name}"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RESTART}),
    ),
    RuleSpec(
        rule=AlertRule.SLOW_ANSWERS,
        subject=SubjectKind.SERVICE,
        thresholds=(
            LATENCY_P95,
            # A service that hangs needs no minute of statistics either.
            ThresholdRule(
                figure=STALL_STREAK,
                warn=5.0,
                clear=1.0,
                hold_s=10.0,
                calm_s=10.0,
                severity=Severity.ERROR,
                outlasts_silence=True,
                text="{number} requests in a row got no response",
            ),
        ),
        headline="{name} has high latency, measured by the proxy on {where}.",
        symptom="responds slowly",
        began="became slow",
        causes=(
            ("it is overloaded", "its latency is high", "orca stats {name} --since 1h"),
            ("a dependency is slow", "its latency is high", "orca logs {name} --tail 50"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.SCALE, RemedyAction.RESTART}),
    ),
    RuleSpec(
        rule=AlertRule.QUEUE_FULL,
        subject=SubjectKind.SERVICE,
        thresholds=(
            ThresholdRule(
                figure="queue_share",
                warn=0.8,
                clear=0.5,
                error=1.0,
                hold_s=5.0,
                calm_s=30.0,
                text="{percent} of its request queue in use",
            ),
        ),
        headline="The request queue of {name} is nearly full on {where}.",
        symptom="cannot keep up with its requests",
        began="began to queue requests",
        causes=(
            ("no replica is ready", "requests are queued", "orca ps {name}"),
            ("it has too few replicas", "requests are queued", "orca why {name}"),
        ),
        remedies=frozenset({RemedyAction.SCALE}),
    ),
    RuleSpec(
        rule=AlertRule.REQUESTS_REJECTED,
        subject=SubjectKind.SERVICE,
        thresholds=(_fault(REJECTED_PATHS, "a path that used to work is rejected with status {status}"),),
        fires="when a path that worked until its project was changed gets only 4xx responses",
        headline="{name} rejects requests that used to work, measured by the proxy on {where}.",
        symptom="rejects requests that used to work",
        began="began to reject requests",
        causes=(("a limit, a route or a credential was changed", "the path worked before", "orca history {name}"),),
        remedies=frozenset({RemedyAction.ROLLBACK}),
    ),
    RuleSpec(
        rule=AlertRule.WORK_STALLED,
        subject=SubjectKind.SERVICE,
        thresholds=(_fault(STALLED_FOR, "it logged a new stack trace, and no more of its usual work"),),
        fires="when a running replica logs a new stack trace, and its usual messages stop",
        headline="{name} still runs, but its work stopped with a stack trace: {replicas} on {where}.",
        symptom="runs but has stopped working",
        began="stopped working",
        causes=(("an error ended one of its threads", "it logged a stack trace", "orca logs {name} --tail 50"),),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RESTART}),
    ),
    RuleSpec(
        rule=AlertRule.CERTIFICATE_REFUSED,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.CERTIFICATE_REFUSED}),
        clears=GONE | {_K.SERVICE_DEPLOYED},
        clears_replica=frozenset({_K.CERTIFICATE_ISSUED}),
        unit="domain",
        headline="The public CA did not issue a certificate for a domain of {name}.",
        causes=(
            ("the domain points elsewhere, or port 80 is blocked", "the CA did not issue a certificate", "orca certs"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.RELAY_FULL,
        subject=SubjectKind.SERVICE,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.RELAY_FULL}),
        clears=GONE,
        calm_s=10 * MINUTE,
        follows=frozenset({CauseKind.NETWORK_BLOCKED}),
        headline="Connections to {name} are rejected because the relay is full.",
        causes=(
            ("two nodes have no working tunnel", "the relay rejected connections", "orca doctor"),
            ("its clients hold too many connections", "the relay rejected connections", "orca logs {name}"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.SCALE_LIMIT,
        subject=SubjectKind.SERVICE,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.SCALE_LIMITED}),
        clears=GONE | {_K.SCALE_SETTLED},
        window_s=7 * DAY,
        hold_s=30,
        unit="service",
        headline="{name} needs more replicas but cannot scale up.",
        causes=(
            ("its maximum, a quota or node capacity prevents scaling up", "it needs more replicas", "orca why {name}"),
            ("its load is higher than usual", "it needs more replicas", "orca stats {name} --since 1h"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.RUN_OVERDUE,
        subject=SubjectKind.SERVICE,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.FIGURE_EXCEEDED}),
        clears=_FIXED | REPLICA_GONE,
        window_s=7 * DAY,
        figures=frozenset({RUN_OVERDUE}),
        fires="when a run of a scheduled service keeps the next from starting",
        headline="{name} is still running, so the next run cannot start.",
        causes=(
            ("it hangs, or takes longer than the time between runs", "the next run is due", "orca logs {name}"),
            ("its node is unreachable", "it has not reported its end", "orca nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.RUN_TIMED_OUT,
        subject=SubjectKind.SERVICE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.FIGURE_EXCEEDED}),
        clears=frozenset({_K.SERVICE_REMOVED, _K.SERVICE_STARTED}),
        calm_s=DAY,
        figures=frozenset({RUN_TIMED_OUT}),
        spans_runs=True,
        fires="when a run is stopped at the timeout of its schedule",
        headline="{name} exceeded its time limit and was stopped.",
        causes=(("it hung, or needs a longer timeout", "it was stopped", "orca logs --previous {name}"),),
    ),
    RuleSpec(
        rule=AlertRule.MEMORY_PRESSURE,
        subject=SubjectKind.SERVICE,
        thresholds=(
            ThresholdRule(figure="memory_share", warn=0.9, clear=0.8, text="{percent} of its memory limit in use"),
        ),
        hidden_by=(AlertRule.OUT_OF_MEMORY,),
        headline="{name} is near its memory limit: {replicas} on {where}.",
        causes=(
            ("its memory limit is too low", "it is near its limit", "orca stats {name} --since 1h"),
            ("it is leaking memory", "it is near its limit", "orca stats {name} --since 7d"),
        ),
        remedies=frozenset({RemedyAction.ROLLBACK, RemedyAction.RAISE_MEMORY}),
    ),
)
