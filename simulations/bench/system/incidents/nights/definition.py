"""The types that describe a night. Its script and its ground truth are the same data, so they cannot disagree."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass

from simulations.bench.system.incidents.services import Service

MORNING_S = 180
"""When a night ends, in seconds after its start."""
PEOPLE = {"ci": "deployer", "developer": "deployer", "on-call": "admin"}
"""The names and roles of the API tokens through which people act."""


class Fault(enum.StrEnum):
    """How a service of `apps` misbehaves."""

    ERRORS = "errors"
    """Requests fail until the fault is mended."""
    STUCK = "stuck"
    """Requests fail until the process is replaced."""
    SLOW = "slow"
    CRASH = "crash"
    MEMORY = "memory"
    BAD_ROW = "bad-row"
    """Requests succeed, but the exported data lacks a field."""


# What happens without anybody's action. Orca is not told.


@dataclass(frozen=True)
class Break:
    """Make a service misbehave, and log `line` when it does."""

    service: str
    fault: Fault
    line: str = ""


@dataclass(frozen=True)
class Mend:
    service: str


@dataclass(frozen=True)
class KillNode:
    """Kill a node's daemon and containers, as a power cut does."""

    node: str


@dataclass(frozen=True)
class StartNode:
    node: str


# What people do.


@dataclass(frozen=True)
class Deploy:
    project: str
    table: Service


@dataclass(frozen=True)
class Command:
    """`verb` is `rollback`, `restart`, `start` or `stop`."""

    verb: str
    service: str


@dataclass(frozen=True)
class Scale:
    service: str
    replicas: int


@dataclass(frozen=True)
class Acknowledge:
    service: str
    reason: str


@dataclass(frozen=True)
class Silence:
    service: str
    reason: str


@dataclass(frozen=True)
class Drain:
    node: str
    reason: str


Accident = Break | Mend | KillNode | StartNode
Action = Deploy | Command | Scale | Acknowledge | Silence | Drain


@dataclass(frozen=True)
class Step:
    """What happens `at_s` seconds into the night. `text` says it to the labeller. An action is taken `by` a person."""

    at_s: int
    event: Accident | Action
    text: str
    by: str = ""


@dataclass(frozen=True)
class Outage:
    """A failure of a service or node. It is still open in the morning unless it has an `end`.

    `affected` lists the other services that fail with it.
    """

    subject: str
    begin: Step
    end: Step | None = None
    affected: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class Night:
    """`projects` are deployed before the night begins. `other_steps` neither begin nor end an outage."""

    name: str
    projects: Mapping[str, tuple[Service, ...]]
    outages: tuple[Outage, ...]
    other_steps: tuple[Step, ...]
    nodes: int = 1

    @property
    def script(self):
        """All steps, in order."""
        steps = list(self.other_steps)
        for outage in self.outages:
            steps.append(outage.begin)
            if outage.end:
                steps.append(outage.end)
        return sorted(steps, key=lambda step: step.at_s)

    @property
    def services(self):
        """The tables of the services, by ID."""
        return {f"{project}/{table['name']}": table for project, tables in self.projects.items() for table in tables}
