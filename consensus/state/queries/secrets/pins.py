"""Queries about the versions of secrets that revisions use.

A revision pins one version of each secret that it references. `state.secrets` holds the present versions, and
`state.secret_versions` the earlier ones that a retained revision still pins. A revision from before
`SchemaChange.SECRET_PINS` has no pins and uses the present versions; it is pinned to them just before one changes.
"""

from collections.abc import Mapping

from consensus.state.cluster import ClusterState
from consensus.state.records.secrets import SecretRecord
from consensus.state.records.services import RevisionRecord, SecretPin, ServiceRecord
from orca.model.ids import AllocationId, SecretId, ServiceId, ServiceName, StateRevision, service_id
from orca.model.replicas.allocation import DesiredStatus
from orca.model.secrets.references import find_secret, ingress_secrets_of, secrets_of
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, SCHEDULED, is_run
from orca.model.spec.service import ServiceSpec

type Pins = dict[str, SecretPin]
"""By the name that the spec uses."""
type Carried = Mapping[SecretId, StateRevision]
"""The secrets that come with a deploy, each with the version that has its value."""


def secret_names(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the secrets that the replicas or the ingress of `spec` use."""
    return (*secrets_of(spec), *ingress_secrets_of(spec))


def find_version(state: ClusterState, pin: SecretPin) -> SecretRecord | None:
    """Return the record of a present or earlier version."""
    present = state.secrets.get(pin.secret)
    return present if present is not None and present.version == pin.version else state.secret_versions.get(pin.key)


def versions_of(state: ClusterState, secret: SecretId) -> list[SecretRecord]:
    """Return the stored versions of `secret`, the present one first."""
    if secret not in state.secrets:
        return []
    return [state.secrets[secret], *(one for one in state.secret_versions.values() if one.id == secret)]


def present_pins(state: ClusterState, spec: ServiceSpec) -> Pins:
    """Return the present version of each existing secret of `spec`."""
    found = {name: find_secret(spec.project, name, state.secrets.__contains__) for name in secret_names(spec)}
    return {name: state.secrets[secret].pin for name, secret in found.items() if secret is not None}


def pins_of(state: ClusterState, revision: RevisionRecord) -> Pins:
    """Return the versions that `revision` uses."""
    return present_pins(state, revision.spec) | revision.secrets


def allocation_pins(state: ClusterState, allocation: AllocationId) -> Pins:
    """Return the versions that a replica receives; none for an unknown one."""
    found = state.allocations.get(allocation)
    return {} if found is None else replica_pins(state.spec_of(found), pins_of(state, state.revision_of(found)))


def replica_pins(spec: ServiceSpec, pins: Pins) -> Pins:
    """Select the pins that a running replica depends on. The ingress always uses the present versions."""
    return {name: pins[name] for name in secrets_of(spec) if name in pins}


def inherited_pins(state: ClusterState, spec: ServiceSpec) -> Pins:
    """Return the versions that the service of `spec` has now; for a run, those of the service that it is a run of."""
    owner = spec.name
    if is_run(spec):
        owner = ServiceName(spec.labels.get(DEPLOY_JOB) or spec.labels.get(SCHEDULED) or owner.rpartition("-run-")[0])
    record = state.services.get(service_id(spec.project, owner))
    kept = {} if record is None else record.current.secrets
    if record is not None and record.runnable is not None and is_run(spec) and SCHEDULED in spec.labels:
        kept = record.runnable.secrets
    return {name: kept.get(name, pin) for name, pin in present_pins(state, spec).items()}


def deploy_pins(state: ClusterState, spec: ServiceSpec, carried: Carried) -> Pins:
    """Return the versions that a deploy of `spec` pins.

    A secret that does not come with the deploy keeps its version, so that a value which was rolled back does not return
    unasked. A value from `orca secrets set` does: it is meant for every later deploy.
    """
    pins = inherited_pins(state, spec)
    for name in secret_names(spec):
        secret = find_secret(spec.project, name, lambda one: one in state.secrets or one in carried)
        if secret is not None and secret in carried:
            pins[name] = SecretPin(secret=secret, version=carried[secret])
        elif secret is not None and not is_run(spec) and not state.secrets[secret].is_deployed:
            pins[name] = state.secrets[secret].pin
    return pins


def changed_pins(state: ClusterState, record: ServiceRecord, changed: Carried) -> Pins:
    """Return the new versions that the replicas of a service get when the `changed` secrets become the present ones."""
    spec = record.spec
    pins: Pins = {}
    for name in () if is_run(spec) else secrets_of(spec):  # runs are not repeated
        secret = find_secret(spec.project, name, lambda one: one in state.secrets or one in changed)
        if secret is not None and secret in changed:
            pin = SecretPin(secret=secret, version=changed[secret])
            if pin != record.current.secrets.get(name):
                pins[name] = pin
    return pins


def users_of(state: ClusterState, secret: SecretId) -> list[ServiceId]:
    """Return the services whose current revision uses `secret`, or an older revision that is still in service."""
    return sorted(
        record.id
        for record in state.services.values()
        if any(pin.secret == secret for pin in present_pins(state, record.spec).values())
        or any(pin.secret == secret for one in _in_service(state, record) for pin in one.secrets.values())
    )


def _in_service(state: ClusterState, record: ServiceRecord) -> list[RevisionRecord]:
    replicas = state.allocation_table.of_service(record.id).values()
    numbers = {record.current.revision, *(one.revision for one in replicas if one.desired is DesiredStatus.RUNNING)}
    if record.rollout.state is not RolloutState.COMPLETED and record.rollout.base is not None:
        numbers.add(record.rollout.base)
    return [one for one in record.revisions if one.revision in numbers]
