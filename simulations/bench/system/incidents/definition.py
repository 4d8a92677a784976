"""The types that describe an incident, and the loader of a set."""

import importlib
from collections.abc import Mapping
from dataclasses import dataclass

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.services import Service

SETS = {
    "development": "simulations.bench.system.incidents.development.incidents",
    "held_out": "simulations.bench.system.incidents.held_out.incidents",
    "everyday": "simulations.bench.system.incidents.everyday.incidents",
    "while_running": "simulations.bench.system.incidents.while_running.incidents",
    "on_call": "simulations.bench.system.incidents.on_call.incidents",
    "unseen": "simulations.bench.system.incidents.unseen.incidents",
    "fresh": "simulations.bench.system.incidents.fresh.incidents",
}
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
    pattern in the logs or events that shows the labelled failure. `forbidden` is a pattern that no summary may contain.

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
    forbidden: str = ""
    secrets: Mapping[str, str] | None = None
    outside: Outside | None = None
    shares_volume: bool = False
    healthy_s: float = 0.0
    deadline: str = DEADLINE
    truth: str = ""
    fixes: str = ""

    @property
    def rolls_back(self):
        """Whether Orca ends the incident by itself, so that its alert may already be resolved when it is read."""
        return any(service.get("deploy", {}).get("auto_rollback") for service in self.deployed)

    @property
    def deployed(self):
        """The services that the steps deploy."""
        return tuple(step.service for step in self.steps if isinstance(step, Deploy))


def load_set(name):
    """Return the incidents of a set, and the images that they use."""
    module = importlib.import_module(SETS[name])
    return module.INCIDENTS, module.apps.IMAGES
