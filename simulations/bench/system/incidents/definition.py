"""The types that describe an incident."""

from collections.abc import Mapping
from dataclasses import dataclass

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.services import Service

DEADLINE = "15s"
"""Rollout deadline of a faulty deploy. Working deploys keep the default, because the host may be busy."""


@dataclass(frozen=True)
class Deploy:
    """Deploy a service. A harmless deploy `waits` for its rollout before the next step."""

    service: Service
    waits: bool = False


@dataclass(frozen=True)
class Restart:
    """Restart a service, and wait for the rollout."""

    service: str


@dataclass(frozen=True)
class Stop:
    service: str


@dataclass(frozen=True)
class Remove:
    service: str


@dataclass(frozen=True)
class SetSecret:
    """Change a secret, which redeploys the services that use it."""

    name: str
    value: str


@dataclass(frozen=True)
class Exec:
    """Run a shell command in a replica. It must succeed."""

    service: str
    command: str


@dataclass(frozen=True)
class Outside:
    """A server that Orca does not know: a plain container, whose `port` is published on Docker's bridge."""

    host: str
    port: int
    image: str
    container_port: int
    command: tuple[str, ...] = ()

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def hosts_entry(self):
        return f"{self.host}:host-gateway"


@dataclass(frozen=True)
class ExecOutside:
    """Run a shell command in the incident's outside server."""

    command: str


Step = Deploy | Restart | Stop | Remove | SetSecret | Exec | ExecOutside


@dataclass(frozen=True, kw_only=True)
class Incident:
    """A working project, the steps that break it, and the correct diagnosis.

    `baseline` is deployed in order. `traffic` maps services to a path that must return 200 before the steps, and is
    requested continuously after them. `affected` should be shown as degraded, and defaults to `root`. `proof` is a
    pattern in the logs or events that shows the labelled failure.

    The traffic also runs for `healthy_s` before the steps. An empty `deadline` keeps Orca's default.
    `truth` and `fixes` are for whoever labels the output: the cause that the alert must name, and what would help.
    """

    name: str
    project: str
    baseline: tuple[Service, ...]
    steps: tuple[Step, ...]
    causes: tuple[CauseKind, ...]
    root: str
    proof: str
    affected: str = ""
    traffic: Mapping[str, str] | None = None
    secrets: Mapping[str, str] | None = None
    outside: Outside | None = None
    healthy_s: float = 0.0
    deadline: str = DEADLINE
    truth: str = ""
    fixes: str = ""

    @property
    def deployed(self):
        """The services that the steps deploy."""
        return tuple(step.service for step in self.steps if isinstance(step, Deploy))
