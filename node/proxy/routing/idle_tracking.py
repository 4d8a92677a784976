"""Track the activity of services that scale to zero when idle."""

from collections.abc import Collection

from node.core.tasks.callback_hooks import Hook
from orca.model.ids import ServiceId


class ServiceActivity:
    """Records requests and connections. `wanted` is called for a service that is needed but has no ready replica."""

    def __init__(self) -> None:
        self.wanted = Hook[[ServiceId]]()
        self.open: dict[int, ServiceId] = {}
        """Active requests and connections, by an id that the caller chooses."""
        self._lately: set[ServiceId] = set()
        self._in_gate: Collection[ServiceId] = ()

    def begin(self, number: int, service: ServiceId) -> None:
        """Record the start of a request or connection; pass the same `number` to `end`."""
        self.open[number] = service
        self._lately.add(service)

    def end(self, number: int) -> None:
        """Record its end; unknown ids are ignored."""
        self.open.pop(number, None)

    def set_gate_use(self, connected: Collection[ServiceId], used: Collection[ServiceId]) -> None:
        """Record the services that are `connected` through the gate now, and those that have `used` it lately."""
        self._in_gate = connected
        self._lately.update(used)

    def take(self) -> frozenset[ServiceId]:
        """Return the services that are active now or were since the last call."""
        found = frozenset((*self._lately, *self.open.values(), *self._in_gate))
        self._lately.clear()
        return found
