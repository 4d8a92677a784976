"""Say what is lost when replicas leave their nodes, as in a drain or a reboot. Never blocks."""

from collections.abc import Collection, Iterable, Iterator, Sequence

from orca.model.failover.views import FailoverView
from orca.model.ids import display_name
from orca.model.nodes.loss import NodeLossReply
from orca.model.postgres import PostgresView
from orca.model.replicas.own_files import IMMOVABLE, SET_ASIDE_DAYS, describe_stray_files
from orca.model.services.views import ServiceView


def move_warnings(
    views: Iterable[FailoverView], services: Sequence[ServiceView], nodes: Collection[str]
) -> Iterator[str]:
    """Yield what the databases and projects on `nodes` would lose if their replicas moved."""
    for service in services:
        view = service.postgres
        if view is not None and view.unreplicated and view.primary in nodes:
            yield unreplicated_text(display_name(service.id), view)

    losses = {view.project: view.losses_of_a_move for view in views}
    for service in services:
        replicas = [replica for replica in service.allocations if replica.node in nodes]
        if replicas and service.project in losses:
            yield from losses[service.project]
            losses[service.project] = ()
        elif any(replica.has_immovable_files for replica in replicas):
            yield f"{display_name(service.id)} has files outside its volumes, which {IMMOVABLE}"


def drain_warnings(views: Iterable[FailoverView], services: Sequence[ServiceView], node: str) -> Iterator[str]:
    """Like `move_warnings`, with the files that stay behind because a drain starts a stateless successor first."""
    yield from move_warnings(views, services, [node])
    for service in services:
        paths: dict[str, None] = {}
        for replica in service.allocations:
            if replica.node == node and not replica.has_immovable_files:
                paths.update(dict.fromkeys(replica.files_left_in_a_drain))
        if paths:
            yield (
                f"{describe_stray_files(display_name(service.id), list(paths))}. Its successor starts without them, "
                f"and they are set aside for {SET_ASIDE_DAYS} days"
            )


def unreplicated_text(name: str, view: PostgresView) -> str:
    """Say what a change of primary would lose."""
    lost = " and ".join(view.unreplicated)
    return f"{name}: a failover, switchover, drain or reboot of the primary's host loses its {lost}"


def stopped_write_warnings(reply: NodeLossReply) -> Iterator[str]:
    """Yield the services that would accept no writes without a node, and how to avoid that."""
    for loss in reply.nodes:
        for impact in loss.stopped_writes:
            yield f"without {loss.name}, {impact.subject} {impact.message}. To avoid that, {impact.fix}"
