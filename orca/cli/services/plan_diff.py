"""Output of `orca plan`: changed fields and their effects."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from orca.cli.output.text_layout import Cell, clean, wrap
from orca.model.deploys.requests import ChangeAction
from orca.model.ids import display_name
from orca.model.images.pins import short_digest
from orca.model.units import format_bytes

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.deploys.plans import FailoverPlan, MountPlan, PlanReply, ServicePlan
    from orca.model.deploys.requests import FieldChange

MARKS: Final = {
    ChangeAction.CREATE: Cell("+", "green"),
    ChangeAction.UPDATE: Cell("~", "yellow"),
    ChangeAction.REMOVE: Cell("-", "red"),
    ChangeAction.NOTHING: Cell("=", "dim"),
}
WORDS: Final = {
    ChangeAction.CREATE: "would be created",
    ChangeAction.UPDATE: "would be changed",
    ChangeAction.REMOVE: "would be removed",
    ChangeAction.NOTHING: "unchanged",
}


def plan(reply: PlanReply, console: Console) -> None:
    """Print each service's changes, then the totals."""
    stopping = {service for project in reply.failover for service in project.stops}
    for one in reply.services:
        _service(one, console, is_stopped_once=one.service in stopping)
    for project in reply.failover:
        _failover(project, console)
    for harm in reply.harms:
        for line in wrap(f"! needs your consent: the deploy {clean(harm.text)}", console.width):
            console.line(line, "red")
    if reply.refusal:
        for line in wrap(f"! the deploy would be rejected: {clean(reply.refusal)}", console.width):
            console.line(line, "red")
    counts = {action: sum(one.action is action for one in reply.services) for action in ChangeAction}
    console.line(
        f"{counts[ChangeAction.CREATE]} to create, {counts[ChangeAction.UPDATE]} to change, "
        f"{counts[ChangeAction.REMOVE]} to remove, {counts[ChangeAction.NOTHING]} unchanged; nothing was changed",
        "bold",
    )


def _service(one: ServicePlan, console: Console, *, is_stopped_once: bool) -> None:
    mark = MARKS[one.action]
    console.line(f"{mark.text} {display_name(one.service)} {WORDS[one.action]}", mark.style)
    if one.image_digest and all(change.key != "source.digest" for change in one.fields):
        console.line(f"    image {clean(short_digest(one.image_digest))}", "dim")
    for mount in one.mounts:
        _mount(mount, console)
    _public_ports(one, console)
    if one.action is ChangeAction.NOTHING:
        return
    for change in one.fields:
        _field(change, console)
    if one.action is ChangeAction.UPDATE:
        effect = f"replicas are replaced, {'stop-first' if one.stops_first else 'start-first'}"
        kept = "replicas restart once, to enter or leave the pool" if is_stopped_once else "running replicas are kept"
        console.line(f"    {effect if one.replaces_copies else kept}", "cyan")
    if one.job_before is not None:
        console.line(f"    {display_name(one.job_before)} runs first and must succeed", "cyan")
    if one.job_after is not None:
        console.line(f"    {display_name(one.job_after)} runs once all new replicas are healthy", "cyan")
    for placement in one.placements:
        replicas = f"{placement.copies} {'replica' if placement.copies == 1 else 'replicas'}"
        if placement.node is None:
            for line in wrap(f"{replicas} cannot be placed: {clean(placement.reason)}", console.width, "    "):
                console.line(line, "red")
        else:
            reason = f" ({clean(placement.reason)})" if placement.reason else ""
            for line in wrap(
                f"{replicas} on {clean(placement.node_name) or placement.node}{reason}", console.width, "    "
            ):
                console.line(line, "cyan")
    console.line()


def _failover(plan: FailoverPlan, console: Console) -> None:
    if plan.is_on == plan.was_on and not (plan.entering or plan.leaving or plan.concerns):
        if plan.protection is not None:
            console.line(clean(f"= {plan.project} would be {plan.protection.label}"), "dim")
        return
    turn = "stays" if plan.is_on == plan.was_on else "would be turned"
    title = f"failover of {plan.project} {turn} {'on' if plan.is_on else 'off'}"
    is_history = plan.is_history_only and not plan.was_on
    console.line(clean(f"~ history of {plan.project}" if is_history else f"~ {title}"), "yellow")
    for text, style in _failover_effects(plan):
        for line in wrap(clean(text), console.width, "    "):
            console.line(line, style)
    console.line()


def _failover_effects(plan: FailoverPlan) -> Iterator[tuple[str, str]]:
    size = "an unknown amount" if plan.needed_bytes is None else format_bytes(plan.needed_bytes)
    size += f" plus the size of {', '.join(plan.unmeasured)}" if plan.unmeasured else ""
    if plan.entering:
        yield (
            f"into the pool: {', '.join(plan.entering)}; existing data is compared, and the original set aside",
            "cyan",
        )
    if plan.leaving:
        needs = "" if plan.entering else f"; the owner needs {size} outside the pool"
        yield f"out of the pool, without standbys: {', '.join(plan.leaving)}{needs}", "cyan"
    if plan.stops:
        yield f"one short stop after the data is copied: {', '.join(map(display_name, plan.stops))}", "cyan"
    for member in plan.members if plan.entering else ():
        role, is_short = "owner" if member.is_owner else "standby", member.room_bytes < (plan.needed_bytes or 0)
        room = f"{'but has room for only' if is_short else 'and has room for'} {format_bytes(member.room_bytes)}"
        yield f"{member.node_name} ({role}) needs {size}, {room}", "red" if is_short else "cyan"
    growing = [member for member in plan.members if 0 < member.free_bytes < member.room_bytes * 0.9]
    if plan.entering and growing:
        free = format_bytes(min(member.free_bytes for member in growing))
        nodes = ", ".join(member.node_name for member in growing)
        limit = f"the pool grows as it fills, so an app sees about {free} free and cannot reserve more at once"
        yield f"{limit}; for more, set `failover.free_bytes_min` on {nodes}", "cyan"
    if plan.is_on and not (plan.entering or plan.members or plan.concerns):
        yield "it has no volumes to protect, unless an image that is yet to be built or pulled declares some", "dim"
    if plan.protection is not None:
        yield f"{plan.project} would be {plan.protection.label}", "yellow" if plan.protection.gaps else "green"
    yield from ((f"! {text}", "yellow") for text in plan.concerns)


def _mount(mount: MountPlan, console: Console) -> None:
    nodes = ", ".join(mount.nodes)
    handling = {
        "shipped": "shipped with the revision",
        "pinned": f"pinned to {nodes or 'the node where it first runs'}",
        "lost": f"lost on {nodes}",
        "shared": "shared by all nodes",
    }.get(mount.handling, "not pinned")
    text = f"{mount.target}: {mount.kind} {mount.source}".rstrip() + f", {handling}"
    if mount.kind == "bind" and mount.nodes:
        text += f" (volume {mount.volume})"
    for line in wrap(clean(text), console.width, "    "):
        console.line(line, "red" if mount.handling == "lost" else "cyan")


def _public_ports(one: ServicePlan, console: Console) -> None:
    for port in one.public_ports:
        host = f"[{port.host_ip}]" if ":" in port.host_ip else port.host_ip
        mapping = clean(f"{host}:{port.host_port} → {port.port}/{port.protocol.value}")
        for line in wrap(f"{mapping} is open to everyone, despite the host's firewall", console.width, "    "):
            console.line(line, "yellow")
    if one.public_ports:
        console.line("    to close a port, publish it on 127.0.0.1 or remove its host port", "dim")
    if one.unrouted_port is not None:
        console.line(f"    to serve port {one.unrouted_port} at a domain with HTTPS, add to the service:", "dim")
        console.line("      x-orca:", "dim")
        console.line(f"        routes: [{{domain: app.example.com, port: {one.unrouted_port}}}]", "dim")
        console.line("    and once for the cluster, run `orca certs use EMAIL --agree` before that deploy", "dim")


def _field(change: FieldChange, console: Console) -> None:
    before, after = clean(change.before), clean(change.after)
    if not before:
        _block("+", f"{change.key}: {after}", "green", console)
    elif not after:
        _block("-", f"{change.key}: {before}", "red", console)
    elif len(change.key) + len(before) + len(after) + 12 <= console.width:
        console.line(f"    ~ {change.key}: {before} → {after}", "yellow")
    else:
        console.line(f"    ~ {change.key}:", "yellow")
        _block("  -", before, "red", console)
        _block("  +", after, "green", console)


def _block(mark: str, text: str, style: str, console: Console) -> None:
    for index, line in enumerate(wrap(text, console.width - 5 - len(mark))):
        console.line(f"    {mark if index == 0 else ' ' * len(mark)} {line}", style)
