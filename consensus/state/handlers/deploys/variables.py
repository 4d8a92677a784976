"""Keep a project's stored variables in step with the release that it runs.

The variables are one secret, and each revision that a deploy makes pins the version that it was made from. When a
rollback leaves no service on the present version, the newest one that still runs takes its place. The next push would
otherwise deploy the very values that were rolled back. As with other secrets, only a restore undoes a value that was
set by hand.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.secret_versions import make_present
from consensus.state.queries.services.releases import services_of
from consensus.state.records.services import SecretPin
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ProjectName, SecretId
from orca.model.sources.variables import variables_secret


def pin_variables(
    state: ClusterState, changes: Sequence[ServiceChange], carried: Collection[SecretId], outgoing: Sequence[SecretPin]
) -> None:
    """Pin the revisions that a deploy has made. `outgoing` are the versions that its `carried` secrets replace."""
    if state.schema >= SchemaChange.REMEMBERED_INPUTS and all(one.action is ChangeAction.NOTHING for one in changes):
        _pin_running_release(state, changes, outgoing)
    for change in changes:
        if change.action is ChangeAction.NOTHING:
            continue
        record = state.services[change.service]
        secret = variables_secret(record.spec.project)
        if secret not in carried:
            continue

        revisions = list(record.revisions)
        revisions[-1] = replace(revisions[-1], variables=state.secrets[secret].pin)
        replaced = next((pin for pin in outgoing if pin.secret == secret), None)
        if replaced is not None and len(revisions) > 1:
            # Going back must not also undo what was stored while the earlier revision ran.
            revisions[-2] = replace(revisions[-2], variables=replaced)
        state.services[record.id] = replace(record, revisions=tuple(revisions))


def _pin_running_release(state: ClusterState, changes: Sequence[ServiceChange], outgoing: Sequence[SecretPin]) -> None:
    """Move the running release to the variables of a deploy that has changed no service, such as one from a clone.

    Otherwise no revision would have them, and a rollback of that release would leave them in place.
    """
    for change in changes:
        record = state.services[change.service]
        pin = record.current.variables
        if pin is not None and pin in outgoing:
            current = replace(record.current, variables=state.secrets[pin.secret].pin)
            state.services[record.id] = replace(record, revisions=(*record.revisions[:-1], current))


def return_variables(state: ClusterState, project: ProjectName, *, is_restore: bool = False) -> None:
    """After a rollback or restore, make the variables of the services that run now the present ones."""
    present = state.secrets.get(variables_secret(project))
    if present is None or not (present.is_deployed or is_restore):
        return
    services = services_of(state, project)
    if all(revision.variables != present.pin for record in services for revision in record.revisions):
        return  # no release has used them yet, so none has been undone

    running = [record.current.variables for record in services if not record.is_stopped]
    newest = max(filter(None, running), key=lambda pin: pin.version, default=present.pin)
    if newest != present.pin:
        make_present(state, [state.secret_versions[newest.key]])
