"""The possible causes of an alert, most likely first, each with its evidence and a next command. No I/O.

Causes with a specific marker in the evidence rank above those that are merely common.
"""

from typing import Final

from node.alerts.finding_type import Finding
from orca.model.alert import AlertRule, PossibleCause

CAUSES_MAX: Final = 4
_OWN_ERROR: Final = "the program exited with an error"
GENERIC: Final = frozenset({_OWN_ERROR, "its task failed", "the program is not responding or returns errors"})
"""Causes that are true but vague; a more specific cause replaces them."""
_SIGKILL, _SIGSEGV, _SIGABRT = 137, 139, 134
_NOT_EXECUTABLE, _NOT_FOUND = 126, 127

_IMAGE_MARKS: Final = (
    (
        ("container process: exec", "executable file not found"),
        "the command is missing from the image or is not executable",
        "",
    ),
    (
        ("unauthorized", "access denied", "is denied", "authentication required"),
        "the registry denied access to this node",
        "docker login",
    ),
    (
        ("manifest unknown", "not found", "no such image", "does not exist", "repository name"),
        "the image or module does not exist",
        "",
    ),
    (
        ("timeout", "no such host", "connection refused", "network is unreachable", "i/o timeout", "lookup "),
        "the node cannot reach the registry or the network",
        "orca doctor",
    ),
    (("already allocated", "already in use", "address in use"), "the host port is already in use", "orca ps"),
    (("no space left", "disk quota"), "the disk is full", "orca doctor"),
    (("could not select device driver",), "the NVIDIA Container Toolkit is not installed on the node", "orca ps"),
)

_FIXED_CAUSES: Final[dict[AlertRule, tuple[tuple[str, str, str], ...]]] = {
    AlertRule.QUORUM_AT_RISK: (
        ("voters are down or partitioned", "too few are reachable", "orca quorum"),
        ("no other node is eligible to become a voter", "they were not replaced", "orca nodes"),
    ),
    AlertRule.BACKUP_OVERDUE: (
        ("the backup destination is not writable", "every attempt failed", "orca backup ls"),
        ("there is no recovery key to encrypt it with", "it could not be decrypted without one", "orca backup key"),
        ("no node with backups configured is up", "no node made one", "orca nodes"),
    ),
    AlertRule.GOSSIP_SLOW: (
        ("the host is overloaded", "its responses are late", "orca stats --since 1h --nodes"),
        ("its network is dropping packets", "its responses are late", "orca doctor"),
    ),
    AlertRule.GOSSIP_FALSE_POSITIVES: (
        ("its network is dropping packets", "it was falsely suspected", "orca doctor"),
        ("the node or its observers are overloaded", "it was falsely suspected", "orca stats --since 1h --nodes"),
    ),
    AlertRule.NODE_SUSPECT: (
        ("the network is partitioned", "it is suspected", "orca nodes"),
        ("the host or the Orca daemon is down", "it is suspected", "orca doctor"),
    ),
    AlertRule.OWN: (("the metric is outside its allowed range", "its threshold was crossed", "orca alerts rules"),),
}
"""Causes for rules that concern no service and do not depend on the subject."""


def possible_causes(finding: Finding) -> tuple[PossibleCause, ...]:
    """Return between one and `CAUSES_MAX` causes."""
    found = [*_marker_causes(finding), *_revision_causes(finding), *_common_causes(finding)]
    unlike: dict[str, PossibleCause] = {}
    for one in found:
        unlike.setdefault(one.cause, one)
    return tuple(unlike.values())[:CAUSES_MAX]


def _cause(cause: str, because: str, command: str) -> PossibleCause:
    return PossibleCause(cause=cause, because=because, command=command)


def _revision_causes(finding: Finding) -> list[PossibleCause]:
    if finding.new_revision is None or finding.new_revision == 1:
        return []  # the first revision has nothing to roll back to
    because = f"revision {finding.new_revision} was deployed shortly before"
    return [_cause("the new revision is faulty", because, f"orca rollback {finding.name}")]


def _marker_causes(finding: Finding) -> list[PossibleCause]:
    match finding.rule:
        case AlertRule.CRASH_LOOP | AlertRule.COPY_FAILED:
            return _exit_code_causes(finding)
        case AlertRule.START_FAILED:
            name = finding.name
            return [
                _cause(cause, "the runtime's error indicates it", command or f"orca history {name}")
                for marks, cause, command in _IMAGE_MARKS
                if any(mark in finding.words for mark in marks)
            ]
        case AlertRule.DISK_PRESSURE if "of the inodes" in finding.words:
            return [_cause("many small files have used up its inodes", "few inodes are free", "orca doctor")]
        case _:
            return []


def _exit_code_causes(finding: Finding) -> list[PossibleCause]:
    name = finding.name
    codes = dict(finding.exit_codes)
    logs = f"orca logs {name} --tail 50"
    meanings = {
        0: ("the program exits normally, but a service is expected to keep running", f"orca history {name}"),
        _NOT_EXECUTABLE: ("the command is not executable", f"orca history {name}"),
        _NOT_FOUND: ("the command is missing from the image", f"orca history {name}"),
        _SIGKILL: ("the process was killed externally", "orca doctor"),
        _SIGABRT: ("the program aborted", logs),
        _SIGSEGV: ("the program crashed with a segmentation fault", logs),
    }
    found = []
    for code, _ in sorted(codes.items(), key=lambda one: -one[1]):
        meaning = meanings.get(code)
        if meaning is not None:
            found.append(_cause(meaning[0], f"exit code {code}", meaning[1]))
        else:
            found.append(_cause(_OWN_ERROR, f"exit code {code}", logs))
    return found


def _gpu_causes(name: str) -> dict[AlertRule, tuple[tuple[str, str, str], ...]]:
    figures = "orca stats --since 1h --nodes"
    return {
        AlertRule.GPU_FAULT: (
            ("a program using the GPU is faulty", "its driver reported a fault", "orca ps"),
            ("the GPU or its slot is defective", "its driver reported a fault", f"orca drain {name}"),
        ),
        AlertRule.GPU_HEAT: (("its cooling is insufficient", "its temperature is high", figures),),
        AlertRule.GPU_MEMORY: (("a model or batch is too large for the GPU", "its memory is nearly full", figures),),
    }


def _load_causes(name: str) -> dict[AlertRule, tuple[tuple[str, str, str], ...]]:
    return {
        AlertRule.QUEUE_FULL: (
            ("no replica is ready", "requests are queued", f"orca ps {name}"),
            ("it has too few replicas", "requests are queued", f"orca why {name}"),
        ),
        AlertRule.VOLUME_LOST: (
            ("its node was removed, or the volume was deleted", "its data is missing", "orca backup ls"),
            ("the disk that holds its data is not mounted", "its data is missing", f"orca why {name}"),
        ),
        AlertRule.RELAY_FULL: (
            ("two nodes have no working tunnel", "the relay rejected connections", "orca doctor"),
            ("its clients hold too many connections", "the relay rejected connections", f"orca logs {name}"),
        ),
        AlertRule.SCALE_LIMIT: (
            ("its maximum, a quota or node capacity prevents scaling up", "it needs more replicas", f"orca why {name}"),
            ("its load is higher than usual", "it needs more replicas", f"orca stats {name} --since 1h"),
        ),
    }


def _common_causes(finding: Finding) -> list[PossibleCause]:
    name, rule = finding.name, finding.rule
    logs = f"orca logs {name} --tail 50"
    usual: dict[AlertRule, tuple[tuple[str, str, str], ...]] = {
        AlertRule.CRASH_LOOP: (
            ("failing health checks are restarting it", "it was restarted", f"orca events --service {name}"),
        ),
        AlertRule.OUT_OF_MEMORY: (
            ("its memory limit is too low", "it was OOM-killed", f"orca stats {name}"),
            ("it is leaking memory", "it was OOM-killed", logs),
        ),
        AlertRule.START_FAILED: (("the runtime rejected it", "it failed to start", f"orca events --service {name}"),),
        AlertRule.UNHEALTHY: (
            ("the program is not responding or returns errors", "its health checks fail", logs),
            ("it responds more slowly than the health check allows", "its health checks fail", f"orca stats {name}"),
        ),
        AlertRule.ROLLOUT_FAILED: (
            ("its new replicas did not become healthy", "the rollout failed", logs),
            ("there is no capacity for its new replicas", "the rollout failed", f"orca why {name}"),
        ),
        AlertRule.COPY_FAILED: (("its task failed", "it failed permanently", logs),),
        AlertRule.RUNTIME_DOWN: (("the container engine is stopped or hung", "it was unavailable", "orca doctor"),),
        AlertRule.PART_FAILED: (("Orca has a bug, or the host is faulty", "a background task crashed", "orca events"),),
        AlertRule.STORE_FULL: (("the disk is full, or the store is at its limit", "writes failed", "orca doctor"),),
        AlertRule.NODE_FAILED: (
            ("the host or the Orca daemon is down", "it did not respond", "orca doctor"),
            ("the network is partitioned", "it did not respond", "orca nodes"),
        ),
        AlertRule.MEMORY_PRESSURE: (
            ("its memory limit is too low", "it is near its limit", f"orca stats {name} --since 1h"),
            ("it is leaking memory", "it is near its limit", f"orca stats {name} --since 7d"),
        ),
        AlertRule.ERROR_SURGE: (
            ("the program or one of its dependencies is failing", "it returns errors", logs),
            ("its replicas are not responding", "the proxy then returns the errors", f"orca ps {name}"),
        ),
        AlertRule.SLOW_ANSWERS: (
            ("it is overloaded", "its latency is high", f"orca stats {name} --since 1h"),
            ("a dependency is slow", "its latency is high", logs),
        ),
        AlertRule.NODE_MEMORY: (
            ("its replicas use more memory than they reserve", "its memory is low", "orca stats --since 1h"),
            ("other programs are using the memory", "its memory is low", "orca doctor"),
        ),
        AlertRule.DISK_PRESSURE: (
            ("images, volumes or logs are filling the disk", "little space is free", "orca stats --since 7d --nodes"),
        ),
        AlertRule.STORE_PRESSURE: (("the store's size limit is too low", "it is nearly full", "orca doctor"),),
        AlertRule.CLOCK_SKEW: (("its clock is not synchronized by NTP", "the clocks differ", "orca doctor"),),
        **_gpu_causes(name),
        **_load_causes(name),
        AlertRule.CERTIFICATE_ENDS: (
            ("renewal failed because the cluster had no quorum", "it was not renewed", "orca quorum"),
            ("the node was offline for a long time", "it was not renewed", "orca doctor"),
        ),
        AlertRule.CERTIFICATE_REFUSED: (
            ("the domain points elsewhere, or port 80 is blocked", "the CA did not issue a certificate", "orca certs"),
        ),
        AlertRule.WEBHOOK_FAILED: (
            ("the commit is not deployable", "its deploy failed", "orca events"),
            ("the git host rejected the node's credentials", "its deploy failed", "orca webhook"),
        ),
        AlertRule.NODE_FLAPPING: (
            ("its network is dropping packets, or it is overloaded", "it is flapping", "orca doctor"),
        ),
    }
    if rule is AlertRule.CRASH_LOOP and sum(count for _, count in finding.exit_codes) >= finding.count:
        return []  # every restart followed an exit
    return [_cause(*one) for one in (_FIXED_CAUSES.get(rule) or usual[rule])]
