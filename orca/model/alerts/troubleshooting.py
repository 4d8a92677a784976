"""The section of the manual's troubleshooting page for each alert rule."""

from typing import Final

from orca.model.alerts.views import AlertRule

_PAGE: Final = "orca/docs/troubleshooting.md"
_RULES_BY_SECTION: Final = {
    "a-deploy-fails": (AlertRule.ROLLOUT_FAILED, AlertRule.WEBHOOK_FAILED, AlertRule.UPDATE_FAILED),
    "a-replica-does-not-start": (AlertRule.START_FAILED, AlertRule.SERVICE_BLOCKED, AlertRule.LEFT_STOPPED),
    "a-replica-crashes-or-is-unhealthy": (
        AlertRule.CRASH_LOOP,
        AlertRule.COPY_FAILED,
        AlertRule.UNHEALTHY,
        AlertRule.WORK_STALLED,
        AlertRule.SERVER_EXITED,
    ),
    "memory-runs-out": (AlertRule.OUT_OF_MEMORY, AlertRule.MEMORY_PRESSURE, AlertRule.NODE_MEMORY),
    "requests-fail-or-are-slow": (
        AlertRule.ERROR_SURGE,
        AlertRule.SLOW_ANSWERS,
        AlertRule.QUEUE_FULL,
        AlertRule.SCALE_LIMIT,
        AlertRule.REQUESTS_REJECTED,
    ),
    "a-job-does-not-finish": (AlertRule.RUN_OVERDUE, AlertRule.RUN_TIMED_OUT),
    "clients-cannot-reach-the-site": (AlertRule.ADDRESS_FAILED,),
    "a-certificate-is-missing-or-expires": (
        AlertRule.CERTIFICATE_REFUSED,
        AlertRule.CERTIFICATE_ENDS,
        AlertRule.CA_EXPIRES,
    ),
    "services-cannot-reach-each-other": (
        AlertRule.TUNNEL_DOWN,
        AlertRule.RELAY_FULL,
        AlertRule.FIREWALL_BROKEN,
        AlertRule.NO_SUBNET,
    ),
    "data-is-missing": (AlertRule.VOLUME_LOST, AlertRule.RESTORE_STALLED),
    "writes-hang-or-fail": (AlertRule.DATABASE_DOWN, AlertRule.FAILOVER_DOWN, AlertRule.FAILOVER_SLOW),
    "data-is-not-protected": (
        AlertRule.DATABASE_DEGRADED,
        AlertRule.DATABASE_UNMONITORED,
        AlertRule.FAILOVER_DEGRADED,
        AlertRule.SINGLE_COPY,
        AlertRule.STANDBY_STALE,
        AlertRule.BACKUP_OVERDUE,
    ),
    "a-node-is-unreachable": (
        AlertRule.NODE_FAILED,
        AlertRule.NODE_SUSPECT,
        AlertRule.NODE_FLAPPING,
        AlertRule.NODE_UNDIALABLE,
        AlertRule.GOSSIP_SLOW,
        AlertRule.GOSSIP_FALSE_POSITIVES,
    ),
    "the-cluster-rejects-changes": (AlertRule.QUORUM_AT_RISK,),
    "a-disk-is-full": (AlertRule.DISK_PRESSURE, AlertRule.STORE_PRESSURE, AlertRule.STORE_FULL),
    "a-node-reports-a-fault": (
        AlertRule.RUNTIME_DOWN,
        AlertRule.CLOCK_SKEW,
        AlertRule.NODE_CLONED,
        AlertRule.CHANGES_DISCARDED,
        AlertRule.PART_FAILED,
        AlertRule.GPU_FAULT,
        AlertRule.GPU_HEAT,
        AlertRule.GPU_MEMORY,
    ),
    "where-to-start": (AlertRule.OWN,),
}
_SECTIONS: Final = {rule: section for section, rules in _RULES_BY_SECTION.items() for rule in rules}


def troubleshooting_link(rule: AlertRule) -> str:
    """Return the page and section for `rule`, or only the page for a rule of a later release."""
    return f"{_PAGE}#{_SECTIONS[rule]}" if rule in _SECTIONS else _PAGE
