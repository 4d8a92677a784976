"""Start the replicas that `docker stop` has stopped, as `docker compose up` and `docker compose start` do."""

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.commands import RestartService
from consensus.state.queries.services.succession import restarted_template
from node.core.state.proposer import Proposer
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ChangeAction, ChangeReply
from orca.model.ids import ServiceId
from orca.model.replicas.allocation import DesiredStatus


async def restart_stopped(replica: ReplicaDriver, proposer: Proposer, reply: ChangeReply, by: Author) -> ChangeReply:
    """Restart each service of `reply` in which `docker stop` has stopped a replica. Add those changes to `reply`."""
    services = [change.service for change in reply.changes if change.action is not ChangeAction.REMOVE]
    changes = {change.service: change for change in reply.changes}
    for service in _with_stopped_replicas(replica, services):
        record = replica.state.services.get(service)
        if record is None:
            continue  # it was removed while an earlier restart was being committed
        template = restarted_template(replica.state, record.current.template, proposer.request_id())
        outcome = await proposer.commit(RestartService(**proposer.stamp(by, None), service=service, template=template))
        changes |= {change.service: change for change in outcome.changes}
    return replace(reply, changes=tuple(changes.values()))


def _with_stopped_replicas(replica: ReplicaDriver, services: list[ServiceId]) -> list[ServiceId]:
    state = replica.state
    statuses = replica.situation().statuses
    found = []
    for record in filter(None, map(state.services.get, services)):
        for allocation in state.allocations_of(record.id):
            # A replica of an earlier template is about to be replaced anyway.
            is_kept = allocation.desired is DesiredStatus.RUNNING and allocation.template == record.current.template
            status = statuses.get(allocation.id)
            if is_kept and status is not None and status.is_stopped_by_docker:
                found.append(record.id)
                break
    return found
