"""`orca alerts`: list, explain, acknowledge and silence alerts."""

from typing import TYPE_CHECKING, Final

from orca.cli.alerting.channels import notify_command
from orca.cli.alerting.rules import rules_command
from orca.cli.arguments.name_completion import complete_member, complete_project, complete_service
from orca.cli.arguments.time_option import Duration, PointInTime
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, yes_option

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orca.cli.output.console import Console
    from orca.cli.output.text_layout import Cell
    from orca.client.reads import NodeReads
    from orca.model.alerts.views import AlertsReply, AlertView, PossibleCause, SilenceView

_OUTPUT_SHOWN: Final = 3
_SUMMARIES_SHOWN: Final = 10
_READ_S: Final = 60.0
_SUMMARY_TIMEOUT_S: Final = 330.0
"""Timeout for a model-written summary. The node's own limit (`ai.summary.timeout_s`) is shorter."""
_ALERT: Final = argument("name", metavar="ALERT", shell_complete=complete_service)
_ALERTS: Final = argument("names", nargs=-1, required=True, metavar="ALERT...", shell_complete=complete_service)
_REASON: Final = option("--reason", "-m", default="", metavar="TEXT", help="Reason, shown with the alert.")

alerts_command = CommandGroup(
    "alerts",
    default="ls",
    fallback="show",
    more="ALERT is an alert ID or its subject. `orca alerts ALERT` is short for `orca alerts show ALERT`.",
)


@alerts_command.subcommand(
    "ls",
    option("--all", "-a", "has_resolved", is_flag=True, help="Include resolved alerts."),
    is_plain=True,
    examples=["orca alerts ls --all"],
)
async def _ls(session: Session, has_resolved: bool) -> None:
    """List the alerts of all nodes, by their impact on users."""
    reply = await session.reads().alerts(has_resolved=has_resolved)
    if session.console.as_json:
        session.console.data(reply)
    else:
        show(reply, session.console)


@alerts_command.subcommand(
    "summary",
    option("--since", "since_ms", type=PointInTime(), help="Cover a period from this time, such as 12h."),
    option("--until", "until_ms", type=PointInTime(), help="End of the period (default: now)."),
    is_plain=True,
    examples=["orca alerts summary", "orca alerts summary --since 12h"],
)
async def _summary(session: Session, since_ms: int | None, until_ms: int | None) -> None:
    """Say what is broken, what changed and what to do first."""
    from orca.cli.alerting.digest import read_digest, show_digest

    digest = await read_digest(session, since_ms, until_ms)
    if session.console.as_json:
        session.console.data(digest)
    else:
        await show_digest(session, digest)


@alerts_command.subcommand("show", _ALERT, is_plain=True, examples=["orca alerts show web"])
async def _show(session: Session, name: str) -> None:
    """Show the finding, its evidence, and guesses at the cause."""
    await _show_one(session, name, is_whole=False)


@alerts_command.subcommand("explain", _ALERT, examples=["orca alerts explain web"])
async def _explain(session: Session, name: str) -> None:
    """Like show, plus the rule's conditions; waits for a model."""
    await _show_one(session, name, is_whole=True)


@alerts_command.subcommand("report", _ALERT, is_plain=True, examples=["orca alerts report web > incident.md"])
async def _report(session: Session, name: str) -> None:
    """Print the redacted incident report as Markdown."""
    from orca.commands.alert_names import resolve_alerts

    reads = session.reads(timeout_s=_READ_S)
    found = resolve_alerts(await reads.alerts(has_resolved=True), name)
    reports = [await reads.alert_report(one) for one in dict.fromkeys(one.id for one in found)]
    if session.console.as_json:
        session.console.data({"reports": reports})
    else:
        session.console.line("\n".join(one.markdown for one in reports).rstrip("\n"))


@alerts_command.subcommand(
    "fix",
    _ALERT,
    argument("action", required=False),
    yes_option(),
    examples=["orca alerts fix web", "orca alerts fix web rollback --yes"],
)
async def _fix(session: Session, name: str, action: str | None, is_confirmed: bool) -> int:
    """Propose and apply a start, rollback, raise-memory, scale or restart.

    Exits with 1 if the symptom remains.
    """
    from orca.cli.alerting.fix import fix

    return await fix(session, name, action, is_confirmed=is_confirmed)


@alerts_command.subcommand(
    "ack",
    _ALERTS,
    _REASON,
    option("--for", "ttl_s", type=Duration(), help="End the acknowledgement after this time."),
    examples=["orca alerts ack web --for 2h -m 'looking into it'"],
)
async def _ack(session: Session, names: tuple[str, ...], reason: str, ttl_s: float | None) -> None:
    """Acknowledge alerts until they resolve."""
    await _mark(session, "ack", names, reason, ttl_s)


@alerts_command.subcommand("resolve", _ALERTS, _REASON, examples=["orca alerts resolve web -m 'disk replaced'"])
async def _resolve(session: Session, names: tuple[str, ...], reason: str) -> None:
    """Mark alerts as resolved; new events fire them again."""
    await _mark(session, "resolve", names, reason, None)


async def _show_one(session: Session, name: str, *, is_whole: bool) -> None:
    import msgspec

    from orca.cli.alerting.ask import CONVERSATION
    from orca.commands.alert_names import resolve_alerts

    reads = session.reads(timeout_s=_SUMMARY_TIMEOUT_S if is_whole else _READ_S)
    reply = await reads.alerts(has_resolved=True)
    found = resolve_alerts(reply, name)
    if (conversation := CONVERSATION.get()) is not None:
        conversation.add(found[0].subject)  # a question such as "since when?" is now about this alert
    if session.console.as_json:
        read = [(await reads.alert_causes(one.id, has_prose=is_whole)).alert for one in found]
        session.console.data(msgspec.structs.replace(reply, alerts=tuple(read)))
        return
    rules = (await reads.alert_rules()).rules if is_whole else ()
    for one in found:
        alert = (await reads.alert_causes(one.id)).alert
        explain(alert, session.console)
        if one.service is not None and one.resolved_at_ms is None:
            session.console.line(f"run `orca alerts fix {one.id}` to see whether a safe action applies", "dim")
        for rule in rules:
            if rule.rule is one.rule:
                session.console.line(f"rule {rule.rule.value}:", "dim")
                session.console.line(f"  fires {rule.fires}")
                session.console.line(f"  resolves {rule.ends}")
        if is_whole:
            await show_when_written(reads, alert, session.console)


async def _mark(session: Session, action: str, names: Sequence[str], reason: str, ttl_s: float | None) -> None:
    from orca.commands.alert_names import resolve_alerts
    from orca.model.alerts.views import AcknowledgeRequest, AlertState, ResolveRequest

    async with session.client() as client:
        known = await client.alerts()
        chosen = tuple(dict.fromkeys(one.id for name in names for one in resolve_alerts(known, name)))
        if action == "ack":
            request = AcknowledgeRequest(alerts=chosen, reason=reason, ttl_s=ttl_s)
            reply = await client.about_alerts.acknowledge(request)
        else:
            reply = await client.about_alerts.resolve(ResolveRequest(alerts=chosen, reason=reason))
    if session.console.as_json:
        session.console.data(reply)
        return
    for one in reply.alerts:
        said = "acknowledged" if action == "ack" else "resolved"
        if action == "resolve" and one.state is AlertState.FIRING:
            said = "marked as resolved, but firing again"
        session.console.line(f"{one.id}: {said}", "green")


@alerts_command.subcommand(
    "silence",
    argument("name", required=False, metavar="[SERVICE]", shell_complete=complete_service),
    option("--for", "ttl_s", type=Duration(), help="Duration (required)."),
    option("--reason", "-m", default="", metavar="TEXT", help="Reason (required)."),
    option("--project", metavar="PROJECT", shell_complete=complete_project, help="Limit to a project."),
    option("--on", "where", default="", metavar="NODE", shell_complete=complete_member, help="Limit to a node."),
    option("--rule", metavar="RULE", help="Limit to a rule, such as crash-loop."),
    examples=["orca alerts silence web --for 2h --reason 'planned work'"],
)
async def _silence(
    session: Session,
    name: str | None,
    *,
    reason: str,
    ttl_s: float | None,
    project: str | None,
    where: str,
    rule: str | None,
) -> None:
    """Suppress notifications for alerts that match all given filters."""
    from orca.commands.name_resolution import resolve_service
    from orca.errors import InvalidRequestError
    from orca.model.alerts.views import AlertRule, SilenceRequest
    from orca.model.ids import ProjectName

    if ttl_s is None or not reason:
        raise InvalidRequestError(
            "a silence requires a duration and a reason: orca alerts silence web --for 2h --reason TEXT"
        )
    known = {one.value: one for one in AlertRule}
    if rule is not None and rule not in known:
        raise InvalidRequestError(f"unknown rule {rule[:80]!r}: must be one of {', '.join(known)}")
    async with session.client() as client:
        service = None if name is None else resolve_service(name, (await client.services()).services).id
        request = SilenceRequest(
            reason=reason,
            ttl_s=ttl_s,
            service=service,
            project=None if project is None else ProjectName(project),
            node=where,
            rule=None if rule is None else known[rule],
        )
        reply = await client.about_alerts.silence(request)
    if session.console.as_json:
        session.console.data(reply)
        return
    _show_silences(reply.silences, reply.observation.at_ms, session.console)
    session.console.line(f"to end it early: orca alerts unsilence {reply.silences[0].id}", "dim")


@alerts_command.subcommand("silences", is_plain=True, examples=["orca alerts silences"])
async def _silences(session: Session) -> None:
    """List silences."""
    reply = await session.reads().silences()
    if session.console.as_json:
        session.console.data(reply)
    else:
        _show_silences(reply.silences, reply.observation.at_ms, session.console)


@alerts_command.subcommand(
    "unsilence", argument("silence", metavar="ID"), examples=["orca alerts unsilence k3x7q2m5wz4a"]
)
async def _unsilence(session: Session, silence: str) -> None:
    """End a silence early."""
    from orca.model.ids import SilenceId

    async with session.client() as client:
        session.console.result(await client.about_alerts.end_silence(SilenceId(silence)), f"removed silence {silence}")


@alerts_command.subcommand(
    "ask", argument("words", nargs=-1, metavar="QUESTION"), is_plain=True, examples=["orca alerts ask why is web down"]
)
async def _ask(session: Session, words: tuple[str, ...]) -> int:
    """Answer a question, as `orca ask` does."""
    from orca.cli.alerting.ask import ask

    return await ask(session, " ".join(words))


alerts_command.add_command(notify_command)
alerts_command.add_command(rules_command)


def show(reply: AlertsReply, console: Console) -> None:
    """Print the alert table, then any gaps in the data behind it."""
    from orca.cli.alerting.digest import show_overview
    from orca.cli.output.response_tables import clock_text, unreachable_text
    from orca.cli.output.text_layout import Column, clean, wrap

    if not reply.alerts:
        console.line("no alerts", "green")
    else:
        if reply.overview is not None:
            show_overview(reply.overview, console)
            console.line("")
        rows: list[list[Cell | str]] = [
            [clean(one.id), _state(one), clock_text(one.since_ms), clean(_gist(one))] for one in reply.alerts
        ]
        columns = (Column("ALERT"), Column("STATE"), Column("SINCE"), Column("SUMMARY", shrinks_to=20))
        console.table(columns, rows)
        for one in [one for one in reply.alerts if one.summary is not None and not one.resolved_at_ms][
            :_SUMMARIES_SHOWN
        ]:
            console.line("")
            for line in wrap(clean(one.headline), console.width):
                console.line(line, _STYLES[one.severity.value].removesuffix(" bold"))
        _show_manual([one for one in reply.alerts if one.resolved_at_ms is None], console)
        console.line("run `orca alerts show ALERT` for the evidence, and guesses at the cause", "dim")
    if reply.looked_from_ms is not None:
        console.line(f"alerts resolved before {clock_text(reply.looked_from_ms)} may be missing", "dim")
    for node in reply.silent:
        console.line(unreachable_text(node), "yellow")


def _gist(alert: AlertView) -> str:
    return alert.facts[0] if alert.impact is None else f"{alert.impact.text} {alert.facts[0]}"


async def show_when_written(reads: NodeReads, shown: AlertView, console: Console) -> None:
    """Wait for what a model adds to an alert that is already `shown`, and print it. Prints nothing without a model."""
    from orca.cli.alerting.digest import show_prose

    console.out.flush()
    alert = (await reads.alert_causes(shown.id, has_prose=True)).alert
    if shown.prose is None:
        _show_summary(alert, console)
    if (guess := alert.explanation) is not None:
        show_prose(f"A guess at the cause by the model {guess.model}, which may be wrong", guess, console)


def _show_summary(alert: AlertView, console: Console) -> None:
    from orca.cli.alerting.digest import show_prose

    if alert.summary is not None and alert.summary.is_pending:
        console.line("  A model is writing a summary.", "dim")
    elif alert.prose is not None:
        show_prose(alert.prose.label, alert.prose, console)


def _show_finding(alert: AlertView, console: Console) -> None:
    from orca.cli.output.text_layout import clean, wrap

    if alert.summary is None:
        return
    console.line("finding:", "dim")
    for line in wrap(clean(alert.headline), console.width - 2):
        console.line(f"  {line}", "bold")
    _show_summary(alert, console)


def _show_causes(title: str, causes: Sequence[PossibleCause], console: Console) -> None:
    from orca.cli.output.text_layout import clean

    if causes:
        console.line(title, "dim")
    for number, one in enumerate(causes, 1):
        console.line(f"  {number}. {clean(one.cause)} ({clean(one.because)})")
        if one.advice:
            console.line(f"     {clean(one.advice)}.")
        console.line(f"     {clean(one.command)}", "bold")


def explain(alert: AlertView, console: Console) -> None:
    """Print an alert's facts, evidence, causes, history and operator actions."""
    from orca.cli.output.response_tables import clock_text
    from orca.cli.output.text_layout import clean
    from orca.model.ids import display_name

    style = "dim" if alert.resolved_at_ms is not None else _STYLES[alert.severity.value]
    until = f", until {clock_text(alert.resolved_at_ms)}" if alert.resolved_at_ms is not None else ""
    console.line(f"{clean(alert.id)}: {alert.state.value} since {clock_text(alert.since_ms)}{until}", style)
    for fact in alert.facts:
        console.line(f"  {clean(fact)}")
    _show_finding(alert, console)
    if alert.affected:
        root = (
            f"node: {alert.root_node}" if alert.root_service is None else f"service: {display_name(alert.root_service)}"
        )
        affected = ", ".join(map(display_name, alert.affected))
        certainty = "" if alert.observed_cause or alert.root_node else "suspected "
        console.line(clean(f"{certainty}root {root}; affected: {affected}"))
    if len(alert.timeline) > 1:
        console.line("timeline:", "dim")
        for step in alert.timeline:
            console.line(f"  {clock_text(step.at_ms)}  {clean(step.text)}")
    console.line("evidence:", "dim")
    for quote in [one.text for one in alert.evidence] or alert.quotes:
        console.line(f"  > {clean(quote)}")
    if alert.output:
        console.line("log output, most relevant first:", "dim")
        for quote in alert.output[:_OUTPUT_SHOWN]:
            console.line(f"  > {clean(quote)}")
    _show_causes("observed:", [cause for cause in alert.causes if cause.is_observed], console)
    _show_causes("guesses, which may be wrong:", [cause for cause in alert.causes if not cause.is_observed], console)
    _show_manual([alert], console)
    _show_earlier(alert, console)
    for line in _status_lines(alert):
        console.line(clean(line), "cyan")


def _show_manual(alerts: Sequence[AlertView], console: Console) -> None:
    """Print each troubleshooting section that covers one of `alerts`."""
    from orca.model.alerts.troubleshooting import troubleshooting_link

    for link in dict.fromkeys(troubleshooting_link(one.rule) for one in alerts):
        console.line(f"manual: {link}", "dim")


def _show_earlier(alert: AlertView, console: Console) -> None:
    """Print the change that preceded resolution, and earlier occurrences."""
    from orca.cli.output.response_tables import clock_text
    from orca.cli.output.text_layout import clean
    from orca.model.units import format_duration

    if alert.change:
        console.line(f"resolved after: {clean(alert.change)}")
    if alert.earlier:
        console.line("earlier:", "dim")
    for one in alert.earlier:
        lasted = format_duration((one.until_ms - one.since_ms) // 1000)
        change = f"resolved after: {clean(one.change)}" if one.change else "resolved without a change"
        console.line(f"  {clock_text(one.since_ms)} for {lasted}; {change}")


def _status_lines(alert: AlertView) -> list[str]:
    from orca.cli.output.response_tables import clock_text

    lines = [f"includes {one}" for one in alert.stands_for]
    for said, action in (("acknowledged", alert.acknowledged), ("resolved", alert.resolved_by)):
        if action is not None:
            until = "" if action.ends_at_ms is None else f", until {clock_text(action.ends_at_ms)}"
            why = f": {action.reason}" if action.reason else ""
            lines.append(f"{said} by {action.by} at {clock_text(action.at_ms)}{until}{why}")
    if alert.told:
        lines.append(f"notified: {', '.join(alert.told)}")
    if alert.silence is not None:
        one = alert.silence
        lines.append(f"silenced by {one.by} until {clock_text(one.ends_at_ms)}: {one.reason} ({one.id})")
    return lines


_STYLES: Final = {"error": "red bold", "warning": "yellow", "info": ""}


def _state(alert: AlertView) -> Cell:
    from orca.cli.output.text_layout import Cell

    if alert.resolved_at_ms is not None:
        return Cell(alert.state.value, "dim")
    if alert.silence is not None:
        return Cell("silenced", "dim")
    if alert.acknowledged is not None:
        return Cell("acknowledged", "cyan")
    return Cell(alert.state.value, _STYLES[alert.severity.value])


def _show_silences(silences: Sequence[SilenceView], now_ms: int, console: Console) -> None:
    """Print the silence table."""
    from orca.cli.cluster.nodes_and_gossip import format_span
    from orca.cli.output.text_layout import Column, clean

    if not silences:
        console.line("no silences", "dim")
        return
    columns = (
        Column("ID"),
        Column("MATCHES", shrinks_to=16),
        Column("BY", shrinks_to=10),
        Column("EXPIRES", is_number=True),
        Column("REASON", shrinks_to=16),
    )
    rows = [
        [
            clean(one.id),
            clean(_silence_filters(one)),
            clean(one.by),
            f"in {format_span(max(0, one.ends_at_ms - now_ms))}",
            clean(one.reason),
        ]
        for one in silences
    ]
    console.table(columns, rows)


def _silence_filters(silence: SilenceView) -> str:
    from orca.model.ids import display_name

    service = None if silence.service is None else display_name(silence.service)
    node = silence.node_name or silence.node
    named = (("service", service), ("project", silence.project), ("node", node), ("rule", silence.rule))
    return ", ".join(f"{what} {name}" for what, name in named if name)
