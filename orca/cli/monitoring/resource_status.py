"""Render `orca status NAME` for a service, replica or node."""

from datetime import datetime
from zoneinfo import ZoneInfo

import msgspec

from orca.cli.cluster.placement_commands import when_text
from orca.cli.output import response_tables
from orca.cli.output.console import Console
from orca.cli.output.previews import show_previews
from orca.cli.output.text_layout import clean
from orca.commands.inspection import Resource
from orca.commands.name_resolution import OneReplica, WholeService
from orca.commands.ps import replicas_of
from orca.model.ids import display_name
from orca.model.observation import Observation
from orca.model.services.views import NodeView, ServiceView, StatusReply
from orca.model.units import WallMs, format_duration
from orca.specs.cron_schedule import next_after


def narrowed(reply: StatusReply, resource: Resource) -> StatusReply:
    """Return `reply` with only `resource`, its replicas and their nodes."""
    replace = msgspec.structs.replace
    if isinstance(resource, NodeView):
        here = (
            replace(one, allocations=tuple(replica for replica in one.allocations if replica.node == resource.facts.id))
            for one in reply.services
        )
        services = tuple(one for one in here if one.allocations)
        failover = tuple(one for one in reply.failover if resource.facts.id in one.members)
        return replace(reply, nodes=(resource,), services=services, locks=(), failover=failover, project_copies=())
    service = resource.service
    if isinstance(resource, OneReplica):
        service = replace(service, allocations=(resource.copy,))
    used = {one.node for one in service.allocations}
    return replace(
        reply,
        services=(service,),
        nodes=tuple(one for one in reply.nodes if one.facts.id in used),
        locks=tuple(one for one in reply.locks if one.project == service.project),
        failover=tuple(one for one in reply.failover if one.project == service.project),
        project_copies=tuple(one for one in reply.project_copies if one.project == service.project),
    )


def show_resource(reply: StatusReply, resource: Resource, console: Console) -> None:
    """Print a summary of `resource`, then its replicas. `reply` comes from `narrowed`."""
    now_ms = reply.observation.at_ms
    if isinstance(resource, NodeView):
        response_tables.nodes_table(reply.nodes, now_ms, console)
    else:
        _summary(resource.service, reply.observation, console)
        response_tables.data_advice(reply.services, console)
    console.line()
    replicas = replicas_of(
        reply.services, reply.observation, with_ended=isinstance(resource, OneReplica), failover=reply.failover
    )
    response_tables.replicas_table(replicas, console)
    show_previews(reply.project_copies, now_ms, console)
    if isinstance(resource, WholeService):
        for line in (*response_tables.lease_lines(reply), *response_tables.lock_lines(reply.locks, now_ms)):
            console.line(line, "yellow")


def _next_run(service: ServiceView, now_ms: WallMs) -> str:
    """Give the time in the schedule's own zone, in which its user has written it."""
    schedule = service.schedule
    if schedule is None or not schedule.cron:
        return ""
    if service.is_stopped:
        return "none while the service is stopped"
    next_ms = next_after(schedule, now_ms)
    if next_ms is None:
        return "never"
    local = datetime.fromtimestamp(next_ms / 1000, ZoneInfo(schedule.time_zone))
    return f"{local:%Y-%m-%d %H:%M %Z}, in {format_duration((next_ms - now_ms) // 1000)}"


def _summary(service: ServiceView, observation: Observation, console: Console) -> None:
    rollout, state = service.rollout, response_tables.service_state(service)
    age = response_tables.age(service.updated_at_ms, observation.at_ms)
    fields = {
        "Name": display_name(service.id),
        "State": state.text,
        "Ready": f"{service.ready}/{service.replicas}",
        "Workload": f"{service.workload} ({service.runtime.value})",
        "Revision": f"{service.revision}" + (f", changed {age} ago" if age else ""),
        "Rollout": ": ".join(filter(None, ("paused" if rollout.is_paused else rollout.state.value, rollout.message))),
        "Schedule": when_text(service.schedule) if service.schedule else "",
        "Next run": _next_run(service, observation.at_ms),
        "Restore": service.restore,
        "Waiting": service.blocked,
        "Routes": ", ".join(map(response_tables.route_text, service.routes)),
        "Alert": service.alert,
        "Data age": response_tables.freshness(observation) if observation.age_ms > response_tables.STALE_MS else "",
    }
    for label, text in fields.items():
        if text:
            console.line(f"{label + ':':<10} {clean(text)}", state.style if label == "State" else "")
