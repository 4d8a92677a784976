"""What an alert may come from, the likeliest first, each with what speaks for it and the command to go on with. Pure.

The rules are written down in the order of their weight: a mark in the evidence comes before what is only usual.
"""

from typing import Final

from node.alerts.findings import Finding
from orca.model.alert import AlertRule, PossibleCause

CAUSES_MAX: Final = 4
_OWN_ERROR: Final = "the program ends with an error of its own"
GENERIC: Final = frozenset({_OWN_ERROR, "its work failed", "the program does not answer, or with an error"})
"""True, and of no use as soon as something says more."""
_SIGKILL, _SIGSEGV, _SIGABRT = 137, 139, 134
_NOT_EXECUTABLE, _NOT_FOUND = 126, 127

_IMAGE_MARKS: Final = (
    (
        ("container process: exec", "executable file not found"),
        "the command is not in the image or may not be run",
        "",
    ),
    (
        ("unauthorized", "access denied", "is denied", "authentication required"),
        "the registry refuses this node",
        "docker login",
    ),
    (
        ("manifest unknown", "not found", "no such image", "does not exist", "repository name"),
        "no such image or module",
        "",
    ),
    (
        ("timeout", "no such host", "connection refused", "network is unreachable", "i/o timeout", "lookup "),
        "the registry or the network cannot be reached from there",
        "orca doctor",
    ),
    (("already allocated", "already in use", "address in use"), "the host port is taken by something else", "orca ps"),
    (("no space left", "disk quota"), "the disk is full", "orca doctor"),
    (("could not select device driver",), "Docker has no NVIDIA container toolkit there", "orca ps"),
)

_COMPANY: Final[dict[AlertRule, tuple[tuple[str, str, str], ...]]] = {
    AlertRule.QUORUM_AT_RISK: (
        ("voters are down or cut off", "too few answer", "orca quorum"),
        ("no other node can take their seats", "nobody replaced them", "orca nodes"),
    ),
    AlertRule.BACKUP_OVERDUE: (
        ("it cannot be written where it is to go", "no try succeeded", "orca backup ls"),
        ("there is no recovery key to seal it for", "nobody could open it", "orca backup key"),
        ("no node whose settings ask for backups is there", "nobody made one", "orca nodes"),
    ),
    AlertRule.GOSSIP_SLOW: (
        ("the computer has more to do than it can", "its answers come late", "orca stats --since 1h --nodes"),
        ("its network loses packets", "its answers come late", "orca doctor"),
    ),
    AlertRule.GOSSIP_FALSE_POSITIVES: (
        ("its network loses packets", "it was suspected wrongly", "orca doctor"),
        ("it, or who suspects it, is overloaded", "it was suspected wrongly", "orca stats --since 1h --nodes"),
    ),
    AlertRule.NODE_SUSPECT: (
        ("the network between the nodes is cut", "it is suspected", "orca nodes"),
        ("the computer or its node is down", "it is suspected", "orca doctor"),
    ),
    AlertRule.OWN: (("more happens than the rule allows for", "its limit was reached", "orca alerts rules"),),
}
"""Of what is of no service: the same whatever it is about."""


def possible_causes(finding: Finding) -> tuple[PossibleCause, ...]:
    """At most `CAUSES_MAX`, never none."""
    found = [*_of_marks(finding), *_of_revision(finding), *_usual(finding)]
    unlike: dict[str, PossibleCause] = {}
    for one in found:
        unlike.setdefault(one.cause, one)
    return tuple(unlike.values())[:CAUSES_MAX]


def _cause(cause: str, because: str, command: str) -> PossibleCause:
    return PossibleCause(cause=cause, because=because, command=command)


def _of_revision(finding: Finding) -> list[PossibleCause]:
    if finding.new_revision is None or finding.new_revision == 1:
        return []  # before the first there is nothing to go back to
    because = f"revision {finding.new_revision} was deployed shortly before"
    return [_cause("the new revision is at fault", because, f"orca rollback {finding.name}")]


def _of_marks(finding: Finding) -> list[PossibleCause]:
    match finding.rule:
        case AlertRule.CRASH_LOOP | AlertRule.COPY_FAILED:
            return _of_codes(finding)
        case AlertRule.START_FAILED:
            name = finding.name
            return [
                _cause(cause, "the runtime's message says so", command or f"orca history {name}")
                for marks, cause, command in _IMAGE_MARKS
                if any(mark in finding.words for mark in marks)
            ]
        case AlertRule.DISK_PRESSURE if "of the inodes" in finding.words:
            return [_cause("very many small files use up its inodes", "few inodes are free", "orca doctor")]
        case _:
            return []


def _of_codes(finding: Finding) -> list[PossibleCause]:
    name = finding.name
    codes = dict(finding.exit_codes)
    logs = f"orca logs {name} --tail 50"
    meanings = {
        0: ("the program ends by itself, and a service is kept running", f"orca history {name}"),
        _NOT_EXECUTABLE: ("the command may not be executed", f"orca history {name}"),
        _NOT_FOUND: ("the command is not in the image", f"orca history {name}"),
        _SIGKILL: ("something outside of it killed it", "orca doctor"),
        _SIGABRT: ("the program aborted itself", logs),
        _SIGSEGV: ("the program crashed on a bad memory access", logs),
    }
    found = []
    for code, _ in sorted(codes.items(), key=lambda one: -one[1]):
        meaning = meanings.get(code)
        if meaning is not None:
            found.append(_cause(meaning[0], f"exit code {code}", meaning[1]))
        else:
            found.append(_cause(_OWN_ERROR, f"exit code {code}", logs))
    return found


def _usual_of_gpus(name: str) -> dict[AlertRule, tuple[tuple[str, str, str], ...]]:
    figures = "orca stats --since 1h --nodes"
    return {
        AlertRule.GPU_FAULT: (
            ("a program that uses it is at fault", "its driver reported a fault", "orca ps"),
            ("the device or its seat is broken", "its driver reported a fault", f"orca drain {name}"),
        ),
        AlertRule.GPU_HEAT: (("its fans or the room do not cool it enough", "it is hot", figures),),
        AlertRule.GPU_MEMORY: (("a model or a batch is too large for it", "its memory is nearly full", figures),),
    }


def _usual_of_load(name: str) -> dict[AlertRule, tuple[tuple[str, str, str], ...]]:
    return {
        AlertRule.QUEUE_FULL: (
            ("no copy of it is ready", "requests wait for one", f"orca ps {name}"),
            ("it has too few copies", "requests wait for one", f"orca why {name}"),
        ),
        AlertRule.VOLUME_LOST: (
            ("its node was removed, or the volume was deleted", "its data is missing", "orca backup ls"),
            ("the disk with its data is not mounted", "its data is missing", f"orca why {name}"),
        ),
        AlertRule.SCALE_LIMIT: (
            ("its limit, a quota or the nodes leave no room for more", "it wants more copies", f"orca why {name}"),
            ("more is asked of it than usual", "it wants more copies", f"orca stats {name} --since 1h"),
        ),
    }


def _usual(finding: Finding) -> list[PossibleCause]:
    name, rule = finding.name, finding.rule
    logs = f"orca logs {name} --tail 50"
    usual: dict[AlertRule, tuple[tuple[str, str, str], ...]] = {
        AlertRule.CRASH_LOOP: (("its health checks end it", "it was restarted", f"orca events --service {name}"),),
        AlertRule.OUT_OF_MEMORY: (
            ("its memory limit is lower than what it needs", "it was killed for want of memory", f"orca stats {name}"),
            ("it keeps more and more memory", "it was killed for want of memory", logs),
        ),
        AlertRule.START_FAILED: (
            ("the runtime refuses it", "it could not be started", f"orca events --service {name}"),
        ),
        AlertRule.UNHEALTHY: (
            ("the program does not answer, or with an error", "its health checks fail", logs),
            ("it is slower than its probe allows", "its health checks fail", f"orca stats {name}"),
        ),
        AlertRule.ROLLOUT_FAILED: (
            ("its new copies did not become healthy", "the rollout failed", logs),
            ("there is no room for its new copies", "the rollout failed", f"orca why {name}"),
        ),
        AlertRule.COPY_FAILED: (("its work failed", "it failed for good", logs),),
        AlertRule.RUNTIME_DOWN: (("its engine is stopped or hangs", "it was not available", "orca doctor"),),
        AlertRule.PART_FAILED: (("a defect of Orca, or of its computer", "a part of it failed", "orca events"),),
        AlertRule.STORE_FULL: (("the disk or the store's map is full", "it took no writes", "orca doctor"),),
        AlertRule.NODE_FAILED: (
            ("the computer or its node is down", "it did not answer", "orca doctor"),
            ("the network between the nodes is cut", "it did not answer", "orca nodes"),
        ),
        AlertRule.MEMORY_PRESSURE: (
            ("its memory limit is lower than what it needs", "it is near its limit", f"orca stats {name} --since 1h"),
            ("it keeps more and more memory", "it is near its limit", f"orca stats {name} --since 7d"),
        ),
        AlertRule.ERROR_SURGE: (
            ("the program fails, or something that it needs does", "it answers with errors", logs),
            ("its copies do not answer at all", "the proxy answers for it", f"orca ps {name}"),
        ),
        AlertRule.SLOW_ANSWERS: (
            ("it has more to do than it can", "its answers take long", f"orca stats {name} --since 1h"),
            ("something that it needs is slow", "its answers take long", logs),
        ),
        AlertRule.NODE_MEMORY: (
            ("its copies use more than was reserved for them", "its memory is nearly used", "orca stats --since 1h"),
            ("other programs use it", "its memory is nearly used", "orca doctor"),
        ),
        AlertRule.DISK_PRESSURE: (
            ("images, volumes or logs fill it", "little of it is free", "orca stats --since 7d --nodes"),
        ),
        AlertRule.STORE_PRESSURE: (("the store's map is too small", "it is nearly full", "orca doctor"),),
        AlertRule.CLOCK_SKEW: (("its time is not kept by NTP", "the clocks differ", "orca doctor"),),
        **_usual_of_gpus(name),
        **_usual_of_load(name),
        AlertRule.CERTIFICATE_ENDS: (
            ("it could not be renewed, as nothing could be decided", "it was not renewed", "orca quorum"),
            ("the node was away for long", "it was not renewed", "orca doctor"),
        ),
        AlertRule.CERTIFICATE_REFUSED: (
            ("the domain leads elsewhere, or port 80 is closed", "the CA gave no certificate", "orca certs"),
        ),
        AlertRule.WEBHOOK_FAILED: (
            ("the commit cannot be deployed as it is", "its deploy failed", "orca events"),
            ("the git host refuses what the node fetches with", "its deploy failed", "orca webhook"),
        ),
        AlertRule.NODE_FLAPPING: (
            ("its network loses packets, or it is overloaded", "it came and went", "orca doctor"),
        ),
    }
    if rule is AlertRule.CRASH_LOOP and sum(count for _, count in finding.exit_codes) >= finding.count:
        return []  # every restart followed an end of its own
    return [_cause(*one) for one in (_COMPANY.get(rule) or usual[rule])]
