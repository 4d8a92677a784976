"""Which calls between services are a client's, so that their replies wait for a standby. No I/O."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from orca.model.connectivity import definition_of, network_id
from orca.model.ids import ProjectName
from orca.model.image_pin import image_of
from orca.model.image_reference import parse_reference
from orca.model.job_derivation import is_run
from orca.model.replication import replicates_itself
from orca.model.spec import ServiceSpec

NetworkMembers = Mapping[str, Sequence[ServiceSpec]]
"""The services on each network, by the network's cluster-wide identity."""

_TUNNEL_IMAGE: Final = re.compile(
    r"(.*/)?(docker-)?(autossh|bore|chisel|cloudflared(-web)?|frpc?|inlets(-pro)?|localtunnel|netbird|newt|ngrok|"
    r"playit-agent|rathole|tailscale|tsdproxy|twingate/connector|wstunnel|zerotier|zrok)(-docker)?"
)


def acts_as_tunnel(spec: ServiceSpec) -> bool:
    """Return whether the setting of a service, or else its image, says that it dials out to bring clients in."""
    if spec.ingress.tunnel is not None:
        return spec.ingress.tunnel
    return _TUNNEL_IMAGE.fullmatch(parse_reference(image_of(spec)).path) is not None


def needs_held_calls(spec: ServiceSpec) -> bool:
    """Return whether a reply of this service could acknowledge a write that no standby has.

    A tunnel only passes on replies that were held, a replicated database has its own standbys, and runs take no calls.
    """
    return not (spec.is_tunnel or replicates_itself(spec) or is_run(spec) or spec.schedule is not None)


def wants_held_calls(spec: ServiceSpec) -> bool:
    """Return whether a service needs its calls held, and has not opted out."""
    return spec.fails_over and spec.ingress.rules.hold != () and needs_held_calls(spec)


def is_client_of(caller: ServiceSpec, project: ProjectName) -> bool:
    """Return whether `caller` can pass a reply from `project` on without that project's output being held."""
    return caller.project != project or caller.is_tunnel


def network_members(specs: Iterable[ServiceSpec]) -> NetworkMembers:
    """Group the services of a cluster by network."""
    members: dict[str, list[ServiceSpec]] = {}
    for spec in specs:
        for network in spec.networks:
            members.setdefault(network_id(spec, network), []).append(spec)
    return members


def open_networks(spec: ServiceSpec, members: NetworkMembers) -> dict[str, str]:
    """Return the networks on which clients may call a service: the name in its spec, by cluster-wide identity.

    A network with a name of its own counts even if no other service is on it, because containers outside Orca may be.
    """
    networks = {}
    for network in spec.networks:
        identity = network_id(spec, network)
        is_shared = definition_of(spec, network).external or identity != f"{spec.project}_{network}"
        if is_shared or any(is_client_of(member, spec.project) for member in members.get(identity, ())):
            networks[identity] = network
    return networks
