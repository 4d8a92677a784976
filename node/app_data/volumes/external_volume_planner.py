"""Link volumes to Docker volumes with an exact name, and choose nodes for those that already exist. Never blocks.

The link is kept in the volume's record, not in the spec. So it outlives the service, replaces no replica when it is
repeated, and stays in force for a project-limited token, which may not create one.
"""

from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import check_static_fit
from consensus.state.cluster import ClusterState
from consensus.state.commands import Reservation
from consensus.state.records.volumes import VolumeRecord
from node.app_data.volumes.bind_path_inspection import Findings
from orca.errors import ForbiddenError
from orca.model.ids import NodeId
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec, ServiceSpec
from orca.model.volumes.storage import Volume, volumes_of


class Links(msgspec.Struct, kw_only=True):
    """What to record before a deploy. `missing` describes the external volumes that do not exist."""

    reservations: dict[str, Reservation] = {}
    warnings: list[str] = []
    missing: list[str] = []


def survey_keys(specs: Iterable[ServiceSpec]) -> list[str]:
    """Return the volumes and paths that `plan_links` needs findings for."""
    keys = (key for _, one, options in _placed(specs) for key in (one.id, options.engine_name, options.bound_path))
    return sorted(set(filter(None, keys)))


def without_exact_names(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` as it is stored."""

    def stored(mount: MountSpec) -> MountSpec:
        options = mount.options and replace(mount.options, engine_name="", is_external=False).or_none()
        return replace(mount, options=options)

    return replace(spec, mounts=tuple(map(stored, spec.mounts)))


def plan_links(
    state: ClusterState,
    fleet: NodeTable,
    specs: Sequence[ServiceSpec],
    findings: Findings,
    here: NodeId,
    *,
    is_confined: bool,
) -> Links:
    """Plan a deploy that node `here` received. Raises ForbiddenError if a caller who `is_confined` needs a new link."""
    links = Links()
    for spec, volume, options in _placed(specs):
        record, name = state.volumes.get(volume.id), options.engine_name
        linked = "" if record is None else record.engine_name
        if volume.id in links.reservations:
            continue
        if is_confined and name != linked and options.is_external:
            raise ForbiddenError(
                f"permission denied: external volume {name} may belong to another project; deploy this file once with "
                "a token that is not limited to projects"
            )
        if is_confined and name != linked:
            links.warnings.append(f"volume {volume.id} is not named {name}, because the token is limited to projects")
        elif not is_confined:
            _link(links, state, _ranked(fleet, spec, here), spec, volume, findings)
    return links


def _link(
    links: Links, state: ClusterState, ranked: list[NodeId], spec: ServiceSpec, volume: Volume, findings: Findings
) -> None:
    options, record = volume.mount.options or MountOptions(), state.volumes.get(volume.id)
    name, linked = options.engine_name, "" if record is None else record.engine_name

    def having(key: str) -> list[NodeId]:
        return [node for node in ranked if key in findings.get(node, ()) and findings[node][key].exists]

    def names(nodes: Iterable[NodeId]) -> str:
        return ", ".join(sorted(state.nodes[node].name for node in nodes))

    silent = [node for node in state.nodes if volume.id not in findings.get(node, ())]
    existing = having(name) or having(options.bound_path)
    if having(volume.id) or (record is not None and _may_have_data(record, silent)):
        if name and name != linked and (having(name) or options.is_external):
            links.warnings.append(
                f"volume {volume.id} keeps the data that it already has, and is not Docker's volume {name}; "
                "`orca deploy --adopt` switches to the volumes of a Compose project"
            )
        return
    unanswered = f" ({names(silent)} did not respond and may have it)" if silent else ""
    if not existing and options.is_external:
        links.missing.append(f"external volume {name} does not exist on any node{unanswered}")
        return
    nodes = [] if volume.mount.shared else existing if spec.is_global or spec.replicas > 1 else existing[:1]
    if having(name) and not volume.mount.shared:
        others = f", not the one on {names(existing[len(nodes) :])}" if existing[len(nodes) :] else ""
        links.warnings.append(f"volume {volume.id} uses the existing Docker volume {name} on {names(nodes)}{others}")
    elif name and silent:
        links.warnings.append(f"Docker volume {name} will be created empty{unanswered}")
    links.reservations[volume.id] = Reservation(volume=volume.id, path="", nodes=tuple(nodes), engine_name=name)


def _may_have_data(record: VolumeRecord, silent: list[NodeId]) -> bool:
    is_unchecked = any(one.node in silent for one in record.homes) or any(
        one.node in silent for one in record.locations
    )
    return is_unchecked or any(one.fingerprint or one.lost_at_ms is not None for one in record.locations)


def _placed(specs: Iterable[ServiceSpec]) -> Iterator[tuple[ServiceSpec, Volume, MountOptions]]:
    """Yield the volumes that may exist before Orca has created them."""
    for spec in specs:
        for volume in volumes_of(spec):
            if (options := volume.mount.options) is not None and (options.engine_name or options.bound_path):
                yield spec, volume, options


def _ranked(fleet: NodeTable, spec: ServiceSpec, here: NodeId) -> list[NodeId]:
    """Return all nodes: first those that may run `spec`, and of these first the one that received the deploy."""
    ranks = ((check_static_fit(spec, site) is not None, site.id != here, site.id) for site in fleet.sites)
    return [node for *_, node in sorted(ranks)]
