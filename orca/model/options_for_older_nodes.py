"""Reduce a spec's options to what earlier releases made of the same Compose file."""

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
OWNERS_PENDING: Final = "until every node is upgraded, uid and gid of secrets and configs are ignored"
PLATFORM_PENDING: Final = "until every node is upgraded, `platform` does not limit where a service runs"
STRICTNESS_PENDING: Final = (
    "for `prefer: durability` to hold beside a witness, deploy again once every node is upgraded"
)
_IGNORED: Final = (
    *("tty", "stdin_open", "annotations", "mem_reservation", "cpu_shares", "oom_score_adj"),
    *("log_driver", "log_options"),
)


def without_file_owners(spec: ServiceSpec) -> ServiceSpec:
    """Remove `uid` and `gid` from the files, which releases before state schema 3 ignored with a warning."""
    if not any(one.uid or one.gid for one in spec.files):
        return spec
    return replace(spec, files=tuple(replace(one, uid=0, gid=0) for one in spec.files))


def without_platform(spec: ServiceSpec) -> ServiceSpec:
    """Remove Compose's `platform`, which releases before state schema 5 ignored with a warning."""
    if spec.placement.architecture is None:
        return spec
    return replace(spec, placement=replace(spec.placement, architecture=None))


def without_strictness(spec: ServiceSpec) -> ServiceSpec:
    """Remove the mark of an explicit `prefer: durability`. Before state schema 6, that is always the default."""
    if spec.failover is not None and spec.failover.is_strict:
        spec = replace(spec, failover=replace(spec.failover, is_strict=False))
    if spec.postgres is not None and spec.postgres.is_strict:
        spec = replace(spec, postgres=replace(spec.postgres, is_strict=False))
    return spec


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
    spec = replace(
        without_file_owners(spec), standby=None, schedule=spec.schedule and replace(spec.schedule, timeout_s=None)
    )
    return without_newer_options(without_lifecycle_options(without_wasm_options(spec)))
