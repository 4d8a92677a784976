"""The type that describes a multi-host incident."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.multi_host.site import Site
from simulations.bench.system.incidents.services import Service


@dataclass(frozen=True, kw_only=True)
class Incident:
    """Working projects, the fault that breaks them, and the correct diagnosis. Services are named PROJECT/NAME."""

    name: str
    truth: str
    """What happened, for a reader who judges a summary."""
    projects: Mapping[str, tuple[Service, ...]]
    """Deployed in order. No project's name may be part of another's."""
    fault: Callable[[Site], object]
    roots: tuple[str, ...]
    """The accepted roots: either names of nodes, or services."""
    causes: tuple[CauseKind, ...]
    proof: str = ""
    """A pattern that the logs must contain after the fault. Without one, `fault` asserts its own effect."""
    traffic: Mapping[str, str] = field(default_factory=dict)
    """A path for each service. It must return 200 before the fault, and fail after it."""
    secrets: Mapping[str, str] = field(default_factory=dict)
    forbidden: str = ""
    """A pattern that no summary, cause or evidence may contain."""
    observer: str = "n1"
    """The host whose API and ingress are used."""
    duration_s: float = 50.0
    """The minimum time before the alerts are read, so that every symptom can raise its own."""

    @property
    def is_host_fault(self):
        return "/" not in self.roots[0]


def on(node, service):
    return {**service, "placement": {"node": node}}
