"""The possible causes of an alert, most likely first, each with its evidence and a next command. No I/O.

Causes with a specific marker in the evidence rank above those that are merely common.
"""

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from node.alerts.finding_type import Finding
from node.monitoring.alert_rules import SPECS
from orca.git.commit_outcome import Obstacle
from orca.model.alerts.views import AlertRule, CauseKind, PossibleCause
from orca.model.replicas.failure_hints import split_hint
from orca.model.units import format_bytes

CAUSES_MAX: Final = 4
_K = CauseKind
_EXIT_CODES: Final = {
    0: (_K.EXITS_NORMALLY, "the program exits normally, but a service is expected to keep running", "orca export {}"),
    126: (_K.PERMISSION_DENIED, "the command is not executable", "orca export {}"),
    127: (_K.MISSING_FILE, "the command is missing from the image", "orca export {}"),
    132: (_K.WRONG_ARCHITECTURE, "the program uses an instruction that this CPU lacks", "orca nodes"),
    134: (_K.OTHER, "the program aborted", "orca logs {} --tail 50"),
    137: (_K.OTHER, "the process was killed externally", "orca doctor"),
    139: (_K.APPLICATION_ERROR, "the program crashed with a segmentation fault", "orca logs {} --tail 50"),
}
_OTHER_EXIT: Final = (_K.OTHER, "the program exited with an error", "orca logs {} --tail 50")
_START_ERRORS: Final = (
    (
        r"uses the secret|the secret \S+ does not exist",
        _K.MISSING_SECRET,
        "a secret that it uses does not exist",
        "orca secrets ls",
    ),
    (
        r"bind source \S+ does not exist|bind source path does not exist|error mounting",
        _K.MISSING_FILE,
        "the source of a mount is missing on its node",
        "orca export {}",
    ),
    (
        (
            r"exec format error|no matching manifest|does not (?:match|provide) the specified platform|its image is for"
            r"|no match for platform|no image found in (?:manifest list|image index)|cannot be used on this platform"
        ),
        _K.WRONG_ARCHITECTURE,
        "its image was built for a different CPU architecture",
        "orca nodes",
    ),
    (r"exec: .*permission denied", _K.PERMISSION_DENIED, "the command is not executable", "orca export {}"),
    (
        r"container process: exec|executable file not found",
        _K.MISSING_FILE,
        "the command is missing from the image or is not executable",
        "orca export {}",
    ),
    (r"unable to find (?:user|group)", _K.INVALID_CONFIG, "its user does not exist in the image", "orca export {}"),
    (
        r"already allocated|already in use|address in use|is in use on this node",
        _K.PORT_IN_USE,
        "the host port is already in use",
        "orca ps",
    ),
    (r"no space left|disk quota", _K.DISK_FULL, "the disk is full", "orca doctor"),
    (
        r"could not select device driver",
        _K.OTHER,
        "the NVIDIA Container Toolkit is not installed on the node",
        "orca ps",
    ),
    (r"rootless \w+ keeps its bridges", _K.OTHER, "its node has a rootless container engine", "orca doctor"),
    (
        r"fully subnetted|non-overlapping IPv\d address pool|could not find free subnet",
        _K.OTHER,
        "the engine has no free subnet in its default-address-pools",
        "orca ps {}",
    ),
    (
        r"toomanyrequests|too many requests|rate limit|(?:status|code|HTTP)\W+429",
        _K.REGISTRY_DENIED,
        "the registry's rate limit was reached",
        "orca registry ls",
    ),
    (
        r"unauthorized|access denied|is denied|authentication required|no basic auth",
        _K.REGISTRY_DENIED,
        "the registry denied access to this node",
        "orca registry ls",
    ),
    (
        r"manifest unknown|no such image|repository name|(?:image|module)\b.*not (?:found|exist|on this node)",
        _K.IMAGE_NOT_FOUND,
        "its image or module was not found",
        "orca export {}",
    ),
    (
        r"timeout|no such host|connection refused|network is unreachable|lookup",
        _K.REGISTRY_UNREACHABLE,
        "the node cannot reach the registry or the network",
        "orca doctor",
    ),
)
"""Patterns in the error of a failed start, most specific first."""
LARGE_VOLUME_BYTES: Final = 2**30
"""A smaller volume is unlikely to be what fills a disk."""


def possible_causes(finding: Finding) -> tuple[PossibleCause, ...]:
    """Return between one and `CAUSES_MAX` causes."""
    found = [*_marker_causes(finding), *_common_causes(finding)]
    unlike: dict[str, PossibleCause] = {}
    for one in found:
        unlike.setdefault(one.cause, one)
    return tuple(unlike.values())[:CAUSES_MAX]


def observed(
    cause: str, because: str, command: str, kind: CauseKind = CauseKind.OTHER, *, advice: str = ""
) -> PossibleCause:
    """Return a cause that Orca has seen or measured itself. Words in a program's log are never enough for that."""
    return PossibleCause(cause=cause, because=because, command=command, kind=kind, is_observed=True, advice=advice)


def _marker_causes(finding: Finding) -> list[PossibleCause]:
    match finding.rule:
        case AlertRule.CRASH_LOOP | AlertRule.COPY_FAILED:
            return exit_code_causes(finding.name, dict(finding.exit_codes))
        case AlertRule.START_FAILED:
            return start_error_causes(finding.name, finding.reason)
        case AlertRule.WEBHOOK_FAILED:
            named = (obstacle.value for obstacle in Obstacle if obstacle.value in finding.reason)
            return [observed(text, "its last attempt said so", "orca webhook ls") for text in named][:1]
        case AlertRule.OUT_OF_MEMORY | AlertRule.MEMORY_PRESSURE:
            return [msgspec.structs.replace(one, kind=_K.OUT_OF_MEMORY) for one in _common_causes(finding)]
        case AlertRule.DISK_PRESSURE if {"inode_free_share", "engine_inode_free_share"}.intersection(finding.figures):
            text = "many small files have used up its inodes"
            return [observed(text, "few inodes are free", "orca doctor", _K.DISK_FULL)]
        case AlertRule.DISK_PRESSURE if (
            largest := finding.largest_volume
        ) and largest.size_bytes >= LARGE_VOLUME_BYTES:
            text = f"volume {largest.name} takes {format_bytes(largest.size_bytes)}, the most of any on that node"
            return [observed(text, "little space is free", "orca volume ls", _K.DISK_FULL)]
        case _:
            return []


def start_error_causes(name: str, message: str) -> list[PossibleCause]:
    """Return the cause that the error of a failed start indicates, if any."""
    because, (message, _) = "the runtime's error indicates it", split_hint(message)
    return [
        PossibleCause(cause=cause, because=because, command=command.format(name), kind=kind)
        for pattern, kind, cause, command in _START_ERRORS
        if re.search(rf"\b(?:{pattern})\b", message, re.IGNORECASE)
    ][:1]


def exit_code_causes(name: str, counts: Mapping[int, int]) -> list[PossibleCause]:
    """Return what each exit code means, the most frequent first."""
    found = []
    for code in sorted(counts, key=lambda one: -counts[one]):
        kind, cause, command = _EXIT_CODES.get(code, _OTHER_EXIT)
        because, command = f"exit code {code}", command.format(name)
        # Any other code means what the program wants it to.
        found.append(PossibleCause(cause=cause, because=because, command=command, kind=kind, is_observed=code == 0))
    return found


def _common_causes(finding: Finding) -> list[PossibleCause]:
    if finding.rule is AlertRule.CRASH_LOOP and sum(count for _, count in finding.exit_codes) >= finding.count:
        return []  # every restart followed an exit
    return usual_causes(finding.rule, finding.name)


def usual_causes(rule: AlertRule, name: str) -> list[PossibleCause]:
    """Return the causes that the rule declares, for the subject `name`."""
    spec = SPECS[rule]
    kind = spec.host_fault or _K.OTHER
    return [
        PossibleCause(cause=cause, because=because, command=command.format(name=name), kind=kind)
        for cause, because, command in spec.causes
    ]
