"""Alert rules about one node. The disk and certificate thresholds match those of `orca doctor`."""

from typing import Final

from node.monitoring.alert_rules.spec import MINUTE, RuleSpec, SubjectKind, ThresholdRule
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.events import EventKind, Severity

FIREWALL_BROKEN: Final = "firewall_broken"
NO_SUBNET: Final = "no_subnet"
ALONE_SINCE: Final = "alone_since_s"
UNDIALABLE: Final = "undialable"
_K = EventKind


def _while_set(figure: str, text: str, severity: Severity = Severity.WARNING) -> tuple[ThresholdRule]:
    return (ThresholdRule(figure=figure, warn=1.0, clear=0.5, hold_s=10.0, calm_s=3.0, severity=severity, text=text),)


def _low_disk(figure: str, text: str) -> ThresholdRule:
    return ThresholdRule(figure=figure, warn=0.1, clear=0.13, error=0.03, is_low=True, error_hold_s=0.0, text=text)


RULES: Final = (
    RuleSpec(
        rule=AlertRule.RUNTIME_DOWN,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.RUNTIME_DOWN}),
        clears=frozenset({_K.RUNTIME_UP}),
        hold_s=5,
        host_fault=CauseKind.ENGINE_DOWN,
        follows=frozenset({CauseKind.DISK_FULL}),
        headline="The {runtime} runtime on {name} is unavailable.",
        causes=(("the container engine is stopped or hung", "it was unavailable", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.STORE_FULL,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.STORE_FULL}),
        clears_replica=frozenset({_K.FIGURE_SETTLED}),
        raised_at=frozenset({Severity.ERROR}),  # the warning about lost events is written after the recovery
        unit="store",
        calm_s=10 * MINUTE,
        host_fault=CauseKind.DISK_FULL,
        follows=frozenset({CauseKind.DISK_FULL}),
        headline="The store on {name} is full and rejecting writes.",
        causes=(("the disk is full, or the store is at its limit", "writes failed", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.PART_FAILED,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.PART_FAILED}),
        window_s=60 * MINUTE,
        calm_s=30 * MINUTE,
        follows=frozenset({CauseKind.DISK_FULL, CauseKind.ENGINE_DOWN}),
        headline="A background task on {name} crashed {times} and was restarted.",
        causes=(("Orca has a bug, or the host is faulty", "a background task crashed", "orca events"),),
    ),
    RuleSpec(
        rule=AlertRule.NODE_CLONED,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.NODE_CLONED}),
        window_s=60 * MINUTE,
        calm_s=60 * MINUTE,
        headline="A second node was started from a cloned data directory of {name}.",
        causes=(("its host or data directory was copied", "its identity is in use", "orca events"),),
    ),
    RuleSpec(
        rule=AlertRule.CHANGES_DISCARDED,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.GROUP_DISCARDED}),
        window_s=60 * MINUTE,
        calm_s=60 * MINUTE,
        headline="The cluster went on without acknowledged changes, as {name} has found.",
        causes=(
            ("a voter was restored, or the quorum recovered from an older log", "a log was set aside", "orca events"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.FIREWALL_BROKEN,
        subject=SubjectKind.NODE,
        thresholds=_while_set(FIREWALL_BROKEN, "firewall rules for containers are missing", Severity.ERROR),
        fires="when firewall rules that containers need have been missing for 10s, and cannot be restored",
        headline="Firewall rules that the containers on {name} need are missing.",
        causes=(("its firewall was reloaded while the daemon was down", "the rules are missing", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.NODE_UNDIALABLE,
        subject=SubjectKind.NODE,
        thresholds=_while_set(UNDIALABLE, "peers cannot connect to its mesh port"),
        fires="when no peer has been able to connect to a node's mesh port for 10s",
        headline="Peers cannot connect to {name}, so it gets no new replicas and is not made a voter.",
        causes=(
            ("a firewall blocks its mesh port", "it can connect to its peers", "orca doctor"),
            ("it advertises an address that peers cannot reach", "it can connect to its peers", "orca nodes"),
        ),
    ),
    # It follows no host fault. The alert about the lost server does not say that one more failure now loses data.
    RuleSpec(
        rule=AlertRule.SINGLE_COPY,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure=ALONE_SINCE, warn=1, clear=0.5, hold_s=30, calm_s=5, text="it has the only copy of writes{since}"
            ),
        ),
        fires="when a server beside a witness has confirmed writes without a second copy for 30s",
        headline="{name} has the only copy of the latest writes, so its loss would lose them.",
        causes=(("the other server is down, cut off or catching up", "no standby has those writes", "orca status"),),
    ),
    RuleSpec(
        rule=AlertRule.NO_SUBNET,
        subject=SubjectKind.NODE,
        thresholds=_while_set(NO_SUBNET, "no subnet of network.range is free"),
        fires="when a node has found no free subnet in network.range for 10s",
        headline="{name} has no subnet of network.range, so its containers have no cluster addresses.",
        causes=(("a route of its host covers the range, or the range is full", "no subnet is free", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.GPU_FAULT,
        subject=SubjectKind.NODE,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.GPU_FAULT}),
        window_s=60 * MINUTE,
        calm_s=60 * MINUTE,
        raised_at=frozenset({Severity.ERROR}),  # an application's error is a warning
        headline="A GPU on {name} reported a fault {times}.",
        causes=(
            ("a program using the GPU is faulty", "its driver reported a fault", "orca ps"),
            ("the GPU or its slot is defective", "its driver reported a fault", "orca drain {name}"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.NODE_SUSPECT,
        subject=SubjectKind.MEMBER,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.MEMBER_SUSPECTED}),
        clears=frozenset({_K.MEMBER_FAILED, _K.MEMBER_JOINED, _K.MEMBER_LEFT, _K.MEMBER_REFUTED}),
        calm_s=10 * MINUTE,
        hidden_by=(AlertRule.NODE_FAILED,),
        headline="{name} may have failed; suspected by {where}.",
        causes=(
            ("the network is partitioned", "it is suspected", "orca nodes"),
            ("the host or the Orca daemon is down", "it is suspected", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.NODE_FAILED,
        subject=SubjectKind.MEMBER,
        severity=Severity.ERROR,
        raised_by=frozenset({_K.MEMBER_FAILED}),
        clears=frozenset({_K.MEMBER_JOINED, _K.MEMBER_LEFT}),
        host_fault=CauseKind.NODE_DOWN,
        headline="{name} is unreachable; reported by {where}.",
        causes=(
            ("the host or the Orca daemon is down", "it did not respond", "orca doctor"),
            ("the network is partitioned", "it did not respond", "orca nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.NODE_FLAPPING,
        subject=SubjectKind.MEMBER,
        severity=Severity.WARNING,
        raised_by=frozenset({_K.MEMBER_FAILED}),
        count=3,
        window_s=30 * MINUTE,
        calm_s=30 * MINUTE,
        follows=frozenset({CauseKind.NODE_DOWN}),
        headline="{name} became unreachable {times}.",
        causes=(("its network is dropping packets, or it is overloaded", "it is flapping", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.NODE_MEMORY,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure="node_memory_share", warn=0.92, clear=0.87, error=0.97, text="{percent} of its memory in use"
            ),
        ),
        host_fault=CauseKind.OUT_OF_MEMORY,
        headline="{name} is low on memory.",
        causes=(
            ("its replicas use more memory than they reserve", "its memory is low", "orca stats --since 1h"),
            ("other programs are using the memory", "its memory is low", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.DISK_PRESSURE,
        subject=SubjectKind.NODE,
        thresholds=(
            _low_disk("disk_free_share", "{percent} of the space free on its data disk"),
            _low_disk("inode_free_share", "{percent} of the inodes free on its data disk"),
            _low_disk("engine_disk_free_share", "{percent} of the space free on a disk of Docker or containerd"),
            _low_disk("engine_inode_free_share", "{percent} of the inodes free on a disk of Docker or containerd"),
            ThresholdRule(
                figure="pool_free_share",
                warn=0.05,
                clear=0.08,
                is_low=True,
                text="{percent} of the space free in its pool",
            ),
        ),
        host_fault=CauseKind.DISK_FULL,
        follows=frozenset({CauseKind.DISK_FULL}),
        headline="The disk on {name} is nearly full.",
        causes=(
            ("images, volumes or logs are filling the disk", "little space is free", "orca stats --since 7d --nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.STORE_PRESSURE,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(figure="store_share", warn=0.75, clear=0.65, error=0.9, text="{percent} of its store in use"),
        ),
        hidden_by=(AlertRule.STORE_FULL,),
        headline="The store on {name} is nearly full.",
        causes=(("the store's size limit is too low", "it is nearly full", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.CLOCK_SKEW,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure="clock_offset_s",
                warn=2.0,
                clear=1.0,
                error=60.0,
                hold_s=0.0,
                calm_s=0.0,
                text="{duration} clock offset from the cluster's time",
            ),
        ),
        headline="The clock on {name} is out of sync.",
        causes=(("its clock is not synchronized by NTP", "the clocks differ", "orca doctor"),),
    ),
    RuleSpec(
        rule=AlertRule.CERTIFICATE_ENDS,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure="certificate_left_share",
                warn=0.25,
                clear=0.3,
                error=0.05,
                hold_s=0.0,
                calm_s=0.0,
                is_low=True,
                text="{percent} of its certificate's lifetime left",
            ),
        ),
        headline="The certificate of {name} expires soon and has not been renewed.",
        causes=(
            ("renewal failed because the cluster had no quorum", "it was not renewed", "orca quorum"),
            ("the node was offline for a long time", "it was not renewed", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.GPU_HEAT,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure="gpu_heat_share",
                warn=0.97,
                clear=0.92,
                error=1.0,
                hold_s=30.0,
                text="{percent} of the throttling temperature on its hottest GPU",
            ),
        ),
        headline="A GPU on {name} is near its temperature limit.",
        causes=(("its cooling is insufficient", "its temperature is high", "orca stats --since 1h --nodes"),),
    ),
    RuleSpec(
        rule=AlertRule.GPU_MEMORY,
        subject=SubjectKind.NODE,
        thresholds=(
            # Model servers reserve 90% by design.
            ThresholdRule(
                figure="gpu_memory_share",
                warn=0.97,
                clear=0.95,
                hold_s=300.0,
                text="{percent} of the memory in use on its fullest GPU",
            ),
        ),
        headline="A GPU on {name} is nearly out of memory.",
        causes=(
            ("a model or batch is too large for the GPU", "its memory is nearly full", "orca stats --since 1h --nodes"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.GOSSIP_SLOW,
        subject=SubjectKind.NODE,
        thresholds=(
            ThresholdRule(
                figure="gossip_score",
                warn=3.0,
                clear=1.5,
                hold_s=30.0,
                text="{number} as its gossip health score; a high score may cause false suspicions",
            ),
        ),
        follows=frozenset({CauseKind.NODE_DOWN}),
        headline="{name} is responding slowly to gossip and may falsely report other nodes as failed.",
        causes=(
            ("the host is overloaded", "its responses are late", "orca stats --since 1h --nodes"),
            ("its network is dropping packets", "its responses are late", "orca doctor"),
        ),
    ),
    RuleSpec(
        rule=AlertRule.GOSSIP_FALSE_POSITIVES,
        subject=SubjectKind.NODE,
        thresholds=(
            # A restart or a single glitch causes one or two refutations.
            ThresholdRule(
                figure="gossip_refutes",
                warn=5.0,
                clear=2.0,
                hold_s=0.0,
                text="{number} false suspicions in the last 10 minutes",
            ),
        ),
        headline="{name} is alive but repeatedly suspected of having failed.",
        causes=(
            ("its network is dropping packets", "it was falsely suspected", "orca doctor"),
            ("the node or its observers are overloaded", "it was falsely suspected", "orca stats --since 1h --nodes"),
        ),
    ),
)
