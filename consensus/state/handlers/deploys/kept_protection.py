"""Keep the present protection of a service's data when a rollback or a restore returns to an earlier revision."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.secrets.pins import pins_of, replica_pins
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.apps.write_settings import can_get_write_setting, write_setting_of
from orca.model.ingress.published_ports import can_relay, is_on_every_address, loopback_relays_of, wants_relay
from orca.model.replicas.replication import replicates_itself
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec, template_hash


def with_present_failover(state: ClusterState, record: ServiceRecord, target: RevisionRecord) -> RevisionRecord:
    """Keep `failover`, or one service would silently differ from its project. It cannot be combined with `standby`."""
    if target.spec.failover != record.spec.failover and target.spec.standby is None:
        target = replace(target, spec=replace(target.spec, failover=record.spec.failover))
    return with_present_adaptations(state, record, target)


def with_present_adaptations(state: ClusterState, record: ServiceRecord, target: RevisionRecord) -> RevisionRecord:
    """Keep the held ports and the append-only file, although `target` was deployed without them.

    They are taken from the last revision that has worked. In a later one, they may be the reason for the rollback.
    The present `updates` stays too, because only a deploy may turn it on or off.
    """
    target = replace(target, spec=replace(target.spec, updates=record.spec.updates))
    proven = record.current if record.rollout.state is RolloutState.COMPLETED else record.base or record.current
    target = replace(target, spec=_marked_like(proven.spec, target.spec))
    spec = _adapted_like(proven.spec, target.spec)
    if spec == target.spec:
        return target

    # The ports and the file are a part of the container, so the replicas of `target` cannot be kept.
    digest = template_hash(spec)
    has_same_secrets = replica_pins(spec, pins_of(state, target)) == replica_pins(spec, pins_of(state, proven))
    if has_same_secrets and digest == template_hash(proven.spec):
        return replace(target, spec=spec, template=proven.template)
    return replace(target, spec=spec, template=f"{digest}+a{record.current.revision + 1}")


def _marked_like(present: ServiceSpec, earlier: ServiceSpec) -> ServiceSpec:
    """Carry over the marks that releases before 0.7.0 set. Their log entries must keep the effect that they had."""
    if present.is_tunnel and earlier.ingress.tunnel is not False:
        earlier = replace(earlier, is_tunnel=True)

    has_opted_out = not earlier.fails_over or earlier.ingress.rules.hold == ()
    is_exempt = earlier.is_tunnel or replicates_itself(earlier) or is_run(earlier) or earlier.schedule is not None
    is_marked = present.holds_calls or earlier.holds_calls
    return replace(earlier, holds_calls=is_marked and not has_opted_out and not is_exempt)


def _adapted_like(present: ServiceSpec, earlier: ServiceSpec) -> ServiceSpec:
    is_same_server = write_setting_of(present) is write_setting_of(earlier)
    if present.has_append_only_file and is_same_server and can_get_write_setting(earlier):
        earlier = replace(earlier, has_append_only_file=True)

    # A port on loopback that Docker serves now stays with Docker.
    keeps_loopback = bool(loopback_relays_of(present))
    ports = (port for port in earlier.ports if keeps_loopback or is_on_every_address(port))
    relayable = {port.host_port for port in ports if can_relay(earlier, port)}
    held = {number for number in present.relayed_ports if number in relayable and wants_relay(earlier, number)}
    return replace(earlier, relayed_ports=tuple(sorted(held.union(earlier.relayed_ports))))
