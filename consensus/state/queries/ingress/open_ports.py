"""Which of the ports that Docker publishes pass the hosts' firewalls, and which stay open whatever those say.

Docker forwards a port before the firewall sees it. Every node makes up for that, except for the ports that were
published before schema 8 or by an adopted Compose project, whose clients may rely on it. Such a port is in the
`open_ports` of a service until it has stopped publishing it.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.records.volumes import DataSettings
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ServiceId
from orca.model.ingress.published_ports import forwarded_ports
from orca.model.spec.service import PortSpec, ServiceSpec


def firewalled_ports(state: ClusterState, spec: ServiceSpec) -> tuple[PortSpec, ...]:
    """Return the ports that Docker forwards for `spec`, and to which the host's firewall applies."""
    forwarded = forwarded_ports(spec)
    if not forwarded or state.schema < SchemaChange.FIREWALLED_PORTS:
        return ()
    # The runs of a scheduled service publish its ports under names of their own.
    own = (settings for service, settings in state.data_settings.items() if service.startswith(f"{spec.project}/"))
    stay_open = {number for settings in own for number in settings.open_ports}
    return tuple(port for port in forwarded if port.host_port not in stay_open)


def set_open_ports(state: ClusterState, service: ServiceId, numbers: Iterable[int | None]) -> None:
    """Replace the ports of `service` that stay open."""
    settings = replace(state.data_settings_of(service), open_ports=tuple(sorted(set(filter(None, numbers)))))
    if settings == DataSettings():
        state.data_settings.pop(service, None)
    else:
        state.data_settings[service] = settings


def keep_present_ports_open(state: ClusterState) -> None:
    """Record the ports that Docker forwards now, or would again after a failed rollout."""
    for service, record in sorted(state.services.items()):
        specs = [record.spec] if record.base is None else [record.spec, record.base.spec]
        if numbers := [port.host_port for spec in specs for port in forwarded_ports(spec)]:
            set_open_ports(state, service, numbers)


def forget_closed_ports(state: ClusterState, record: ServiceRecord) -> None:
    """Before a deploy, drop the ports that the present revision has given up. A rollback still finds them open."""
    if stay_open := state.data_settings_of(record.id).open_ports:
        present = {port.host_port for port in forwarded_ports(record.spec)}
        set_open_ports(state, record.id, present.intersection(stay_open))
