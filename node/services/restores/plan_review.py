"""Describe what a restore does to the services, and warn of what it cannot bring back. No I/O."""

from collections.abc import Iterator, Sequence

from consensus.scheduler.failover.service_gaps import memory_fix
from consensus.state.cluster import ClusterState
from consensus.state.queries.restores.former_services import find_revision
from consensus.state.queries.secrets.pins import pins_of, present_pins, replica_pins
from consensus.state.records.services import RevisionRecord
from node.services.restores.release_choice import Goals
from orca.model.ids import display_name
from orca.model.images.pins import image_of, pin_of
from orca.model.restores.views import ServiceReturn
from orca.model.secrets.references import split_secret_id
from orca.model.volumes.storage import written_volumes


def service_returns(state: ClusterState, goals: Goals, revisions: Sequence[RevisionRecord]) -> Iterator[ServiceReturn]:
    """Yield the change to each service. `revisions` are those that `goals` deploy again."""
    returning = {revision.spec.id: revision for revision in revisions}
    for service, goal in sorted(goals.items()):
        record = state.services.get(service)
        is_current = record is not None and goal.revision == record.current.revision
        if goal.is_removed or (is_current and not goal.is_running):
            yield ServiceReturn(service=service, revision=None, is_removed=goal.is_removed)
        elif (revision := returning.get(service)) is not None:
            secrets = _earlier_secrets(state, revision)
            yield ServiceReturn(service=service, revision=goal.revision, at_ms=revision.at_ms, secrets=secrets)


def review_goals(state: ClusterState, goals: Goals, revisions: Sequence[RevisionRecord]) -> Iterator[str]:
    """Yield the warnings about the code that runs after a restore, and about the data that it finds."""
    running = [revision for revision in revisions if goals[revision.spec.id].is_running]
    served = set()
    for revision in running:
        yield from _review_revision(state, revision)
        served |= {route.claim for route in revision.spec.routes}

    for service in sorted(goals.keys() & state.services.keys()):
        spec = state.services[service].spec
        if written_volumes(spec) and (fix := memory_fix(spec)):
            yield (
                f"{display_name(service)} can keep acknowledged writes only in its memory, so its restored data may "
                f"be much older than that time; to prevent that in future, {fix}"
            )

    returning = {revision.spec.id for revision in revisions}
    for service, goal in sorted(goals.items()):
        record = state.services.get(service)
        keeps_its_routes = goal.is_running and service not in returning
        if record is None or record.is_stopped or keeps_its_routes:
            continue
        for route in record.spec.routes:
            if route.claim not in served:
                yield f"nothing serves {route.domain or 'any domain'}{route.path} afterwards; it is newer than the data"


def _review_revision(state: ClusterState, revision: RevisionRecord) -> Iterator[str]:
    """Yield the warnings about the image and the secrets of a revision that returns."""
    spec = revision.spec
    name = display_name(spec.id)
    has_later_pin = spec.id in state.services and bool(pin_of(state.services[spec.id].spec).digest)
    if image_of(spec) and not pin_of(spec).digest and has_later_pin:
        yield f"that revision of {name} has no pinned image; it runs whatever {image_of(spec)} refers to now"

    stored = find_revision(state, spec.id, revision.revision)
    earlier = _earlier_secrets(state, revision)
    for secret, pin in replica_pins(spec, present_pins(state, spec)).items():
        present = state.secrets[pin.secret]
        if secret in earlier and not present.is_deployed:
            is_cluster_wide = split_secret_id(pin.secret)[0] is None
            duration = " until its next deploy" if is_cluster_wide else ""
            yield (
                f"{name} returns to the earlier value of the secret {secret}{duration}, because the data may need it; "
                "add --earlier-secrets to confirm that, or --keep-secrets if that value was revoked or has leaked"
            )
        elif stored is not None and secret not in stored.revision.secrets and present.created_at_ms > revision.at_ms:
            yield f"the secret {secret} was deleted and set again; {name} gets a value that may not fit the data"


def replaced_by_hand(state: ClusterState, revisions: Sequence[RevisionRecord]) -> list[str]:
    """Return the secrets that `revisions` take back to a value which a user has replaced, perhaps after a leak."""
    names = set()
    for revision in revisions:
        present = present_pins(state, revision.spec)
        for name, pin in replica_pins(revision.spec, pins_of(state, revision)).items():
            # An undo goes forward, to the value that the restore has replaced.
            is_earlier = name in present and pin.version < present[name].version
            if is_earlier and not state.secrets[present[name].secret].is_deployed:
                names.add(name)
    return sorted(names)


def _earlier_secrets(state: ClusterState, revision: RevisionRecord) -> tuple[str, ...]:
    """Return the secrets of which the replicas of `revision` get another value than the present one."""
    present = present_pins(state, revision.spec)
    used = replica_pins(revision.spec, pins_of(state, revision))
    return tuple(name for name, pin in used.items() if pin != present.get(name))
