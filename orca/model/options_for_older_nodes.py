"""Reduce a spec's container and network options to what release 0.1.0 made of the same Compose file."""

from typing import Final

from msgspec.structs import replace

from orca.model.connectivity import network_of, with_network, with_options
from orca.model.container_options import NO_OPTIONS
from orca.model.spec import ServiceSpec, without_lifecycle_options, without_wasm_options
from orca.model.storage import needs_storage_options

OPTIONS_PENDING: Final = (
    "until every node is upgraded, tty, stdin_open, annotations, mem_reservation, cpu_shares, oom_score_adj, logging "
    "drivers and the settings of networks are ignored"
)
_IGNORED: Final = (
    *("tty", "stdin_open", "annotations", "mem_reservation", "cpu_shares", "oom_score_adj"),
    *("log_driver", "log_options"),
)


def without_newer_options(spec: ServiceSpec) -> ServiceSpec:
    """Remove the settings that were ignored with a warning. Those that were rejected stay, and need the upgrade."""
    spec = with_options(spec, **{name: getattr(NO_OPTIONS, name) for name in _IGNORED})
    network = network_of(spec)
    if any(one.is_static for one in network.attachments.values()):
        return spec  # the address needs its subnet
    aliases = (*(alias for one in network.attachments.values() for alias in one.aliases), *spec.aliases)
    return with_network(
        replace(spec, aliases=tuple(dict.fromkeys(aliases))),
        definitions={name: one for name, one in network.definitions.items() if one.internal or one.external},
        attachments={name: replace(one, aliases=()) for name, one in network.attachments.items()},
    )


def for_released_client(spec: ServiceSpec) -> ServiceSpec:
    """Remove the fields that the client of 0.1.0 cannot decode, as far as that leaves the service the same data."""
    if not needs_storage_options(spec):
        spec = replace(spec, mounts=tuple(replace(one, options=None) for one in spec.mounts))
    return without_newer_options(without_lifecycle_options(without_wasm_options(spec)))
