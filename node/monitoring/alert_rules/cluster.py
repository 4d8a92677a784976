"""Alert rules about the whole cluster, and the rule that covers all custom rules."""

from typing import Final

from node.monitoring.alert_rules.spec import DAY, RuleSpec, SubjectKind, ThresholdRule
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.events import EventKind, Severity

TUNNEL_DOWN: Final = "tunnel_down"
TUNNEL_UNDERSIZED: Final = "tunnel_undersized"
LINK_FAILED: Final = "link_failed"
CLUSTER_CA_LEFT: Final = "cluster_ca_left_s"
INGRESS_CA_LEFT: Final = "ingress_ca_left_s"
CA_WARNING_S: Final = 180 * DAY
"""Twice the lifetime of a node's certificate, and time enough to give every client the new CA."""
CA_ERROR_S: Final = 30 * DAY
_K = EventKind

RULES: Final = (
    RuleSpec(
        rule=AlertRule.TUNNEL_DOWN,
        subject=SubjectKind.CLUSTER,
        thresholds=tuple(
            ThresholdRule(figure=figure, is_sparse=True, warn=1.0, clear=0.5, hold_s=10.0, calm_s=3.0, text=text)
            for figure, text in (
                (TUNNEL_DOWN, "no response through the tunnel to {peer}"),
                (TUNNEL_UNDERSIZED, "full-size packets are lost in the tunnel to {peer}"),
                (LINK_FAILED, "no data passes through the mesh connection to {peer}"),
            )
        ),
        host_fault=CauseKind.NETWORK_BLOCKED,
        fires="when the tunnel or the mesh connection to a live node has lost all packets, or all large ones, for 10s",
        headline="A tunnel between live nodes drops traffic; reported by {where}.",
        causes=(
            ("a firewall blocks the tunnel's UDP port", "the nodes still exchange gossip", "orca doctor"),
            (
                "the mesh port is blocked, or a certificate is rejected",
                "the nodes still exchange gossip",
                "orca doctor",
            ),
        ),
    ),
    RuleSpec(
        rule=AlertRule.CA_EXPIRES,
        subject=SubjectKind.CLUSTER,
        thresholds=tuple(
            ThresholdRule(
                figure=figure,
                warn=CA_WARNING_S,
                clear=CA_WARNING_S + DAY,
                error=CA_ERROR_S,
                hold_s=0.0,
                calm_s=0.0,
                is_low=True,
                text=f"{{duration}} until the {name} CA expires",
            )
            for figure, name in ((CLUSTER_CA_LEFT, "cluster"), (INGRESS_CA_LEFT, "ingress"))
        ),
        fires="when the cluster CA or the ingress CA expires within 180 days",
        headline="A CA of the cluster expires soon; reported by {where}.",
        causes=(("a CA is replaced only on command", "it has not been rotated", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.WEBHOOK_FAILED,
        subject=SubjectKind.CLUSTER,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.WEBHOOK_FAILED}),
        clears_replica=frozenset({_K.WEBHOOK_DEPLOYED}),
        calm_s=DAY,
        raised_at=frozenset({Severity.ERROR}),  # a deploy that the same webhook superseded is a warning
        unit="webhook",
        headline="A deploy triggered by a git webhook failed.",
        causes=(("the webhook has stored the reason", "its deploy failed", "orca webhook ls"),),
    ),
    RuleSpec(
        rule=AlertRule.STANDBY_STALE,
        subject=SubjectKind.CLUSTER,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.STANDBY_STALE}),
        clears_replica=frozenset({_K.STANDBY_CURRENT}),
        window_s=7 * DAY,
        follows=frozenset({CauseKind.NODE_DOWN, CauseKind.ENGINE_DOWN, CauseKind.DISK_FULL}),
        unit="volume",
        headline="A volume or database has no up-to-date standby.",
        causes=(
            ("one of its two nodes is down or was removed", "it is stale", "orca nodes"),
            ("its disk is full, or a refresh exceeds the pause limit", "it is stale", "orca volume ls"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.QUORUM_AT_RISK,
        subject=SubjectKind.CLUSTER,
        thresholds=(
            # A lost voter is replaced after a minute, so a longer shortage needs attention.
            ThresholdRule(
                figure="voters_to_spare",
                warn=0.5,
                clear=0.7,
                error=-0.5,
                hold_s=150.0,
                calm_s=5.0,
                is_low=True,
                error_hold_s=5.0,
                ends_with_error=True,
                text="{number} spare voters; below 0, quorum is lost",
            ),
        ),
        follows=frozenset({CauseKind.NODE_DOWN, CauseKind.DISK_FULL}),
        headline="Quorum is lost, or one more voter failure would lose it; reported by {where}.",
        causes=(
            ("voters are down or partitioned", "too few are reachable", "orca quorum"),
            ("no other node is eligible to become a voter", "they were not replaced", "orca nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.BACKUP_OVERDUE,
        subject=SubjectKind.CLUSTER,
        thresholds=(
            # Half an hour allows for a retry and for another node to take over.
            ThresholdRule(
                figure="backup_overdue_s",
                warn=1800.0,
                clear=1.0,
                error=86400.0,
                hold_s=0.0,
                calm_s=0.0,
                text="{duration} since a backup was due",
            ),
            ThresholdRule(
                figure="backup_verify_failures",
                warn=1.0,
                clear=0.5,
                hold_s=0.0,
                calm_s=0.0,
                severity=Severity.ERROR,
                text="{number} failed in the last verification of a backup",
            ),
            ThresholdRule(
                figure="wal_archive_lag_s",
                warn=120.0,
                clear=60.0,
                error=3600.0,
                hold_s=0.0,
                calm_s=0.0,
                text="{duration} of a Postgres's commits cannot be restored from the repository",
            ),
        ),
        headline="A backup is overdue or failed its verification; reported by {where}.",
        causes=(
            (
                "the destination is not writable, or a trial restore failed",
                "no usable backup is recent",
                "orca backup ls",
            ),
            ("there is no recovery key to encrypt it with", "it could not be decrypted without one", "orca backup key"),
            ("no node with backups configured is up", "no node made one", "orca nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.ADDRESS_FAILED,
        subject=SubjectKind.CLUSTER,
        thresholds=(
            ThresholdRule(
                figure="address_failures",
                warn=0.5,
                clear=0.25,
                error=1.0,
                hold_s=30.0,
                calm_s=10.0,
                text="{number} DNS zones, domains or floating IPs that cannot be updated",
            ),
        ),
        headline="The public address cannot follow the live nodes; reported by {where}.",
        causes=(
            ("the DNS provider is down, or rejects the credentials", "updates keep failing", "orca address"),
            ("no node can take a floating IP, or its hook fails", "clients cannot reach it then", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.OWN,
        subject=SubjectKind.OWN,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.FIGURE_EXCEEDED}),
        clears_replica=frozenset({_K.FIGURE_SETTLED}),
        window_s=7 * DAY,
        figures=frozenset({CUSTOM_RULE_PREFIX}),
        fires="when a metric crosses the threshold of a custom rule (see `orca alerts rules`)",
        headline="{name} crossed the threshold of custom rule {own_rule}; reported by {where}.",
        causes=(("the metric is outside its allowed range", "its threshold was crossed", "orca alerts rules"),),
    ),
)
