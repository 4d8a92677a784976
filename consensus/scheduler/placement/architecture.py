"""Decide whether a node's CPU can run a service."""

from collections.abc import Iterable, Mapping

from consensus.scheduler.placement.node_snapshot import NodeSnapshot, snapshot_nodes
from consensus.state.cluster import ClusterState
from orca.model.ids import NodeId, display_name
from orca.model.images.pins import pin_of
from orca.model.nodes.architectures import can_run, image_architecture
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.placement_constraint import Operator, parse_constraint
from orca.model.spec.service import ContainerImage, ServiceSpec, template_hash


def architecture_mismatch(spec: ServiceSpec, site: NodeSnapshot) -> str:
    """Return why the CPU of `site` does not suit `spec`, or an empty string. Only its architecture matters."""
    machine = site.facts.architecture
    required = spec.placement.architecture
    available = _image_architectures(spec, site)

    if required and not can_run(machine, (required,)):
        reason = f"the service's platform is {required}"
    elif available and not can_run(machine, available):
        reason = f"the image is only for {' and '.join(available)}"
    else:
        return ""

    own = image_architecture(machine)
    return "" if _asks_for_emulation(spec, own) else f"is {own}, but {reason}"


def unrunnable_update(state: ClusterState, nodes: Mapping[NodeId, NodeFacts], specs: Iterable[ServiceSpec]) -> str:
    """Return why one of `specs` would replace a service's replicas with ones that none of `nodes` can run.

    A service with data stops before its replacement is placed, so such an update would leave it down.
    """
    sites = snapshot_nodes(nodes, state.nodes)
    for spec in specs:
        record = state.services.get(spec.id)
        if record is None or not sites or not all(architecture_mismatch(spec, site) for site in sites):
            continue
        if template_hash(spec) != template_hash(record.spec):
            example = f"{sites[0].facts.name} {architecture_mismatch(spec, sites[0])}"
            return f"no live node can run {display_name(spec.id)}: {example}. Use an image and a platform that suit one"
    return ""


def _image_architectures(spec: ServiceSpec, site: NodeSnapshot) -> tuple[str, ...]:
    """Return the architectures for which the image exists, or none if they are unknown."""
    source = spec.source
    if not isinstance(source, ContainerImage) or source.origin is None:
        return ()
    if source.origin.architectures:
        return source.origin.architectures

    # Earlier releases recorded only the node that built or loaded an image.
    builder = source.origin.node
    if builder is not None and builder in site.machines and pin_of(spec).is_local:
        return (image_architecture(site.machines[builder]),)
    return ()


def _asks_for_emulation(spec: ServiceSpec, architecture: str) -> bool:
    """Return whether a constraint names exactly this architecture, which is how a user runs an image under QEMU."""
    if pin_of(spec).is_local:
        return False  # nodes do not hand an image to a peer of another architecture
    for constraint in map(parse_constraint, spec.placement.constraints):
        if constraint.attribute == "arch" and constraint.operator is Operator.IN:
            return constraint.values == (architecture,)
    return False
