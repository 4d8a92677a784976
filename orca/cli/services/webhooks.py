"""`orca webhook`: deploy Git branches when they change."""

from typing import TYPE_CHECKING

from orca.cli.arguments.time_option import Duration
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.git.webhooks import WebhooksReply

webhook_command = CommandGroup(
    "webhook",
    default="ls",
    more=(
        "The node that receives a request fetches the branch and deploys it like `orca deploy`; see `orca events` for "
        "the result."
    ),
)


@webhook_command.subcommand("ls", examples=["orca webhook ls"])
async def _ls(session: Session) -> None:
    """List webhooks with the commit, error and warnings of their last deploy."""
    async with session.client() as client:
        _show(await client.about_webhooks.list(), session.console)


@webhook_command.subcommand(
    "create",
    argument("repository", metavar="URL"),
    option("--domain", metavar="DOMAIN", help="Service domain at which the Git host reaches this cluster."),
    option("--branch", metavar="NAME", help="Branch to deploy (default: main)."),
    option("--directory", metavar="PATH", help="Directory of the repository that has the service file."),
    option("--poll", "poll_s", type=Duration(), help="Check the branch at this interval; needs no --domain."),
    option("--project", metavar="NAME", help="Project for files that do not set one (default: default)."),
    option("--name", metavar="NAME", help="Webhook name (default: the repository name)."),
    option("--credentials", metavar="SECRET", help="Secret with a token or user:password for fetching."),
    option("--prune", is_flag=True, help="Remove services of the project that are not in the files."),
    option("--rehearse", is_flag=True, help="Deploy each commit like `orca deploy --rehearse`."),
    examples=[
        "orca webhook create https://git.example.com/shop --domain shop.example.com",
        "orca webhook create https://git.example.com/shop --poll 1m",
    ],
)
async def _create(
    session: Session, repository: str, prune: bool, rehearse: bool, poll_s: float | None = None, **values: str | None
) -> None:
    """Create a webhook for a Git repository.

    Prints the URL and secret to enter in the repository settings on GitHub, Gitea, Forgejo or GitLab. Requests must be
    signed with that secret.
    """
    import math
    import re
    import secrets

    from orca.errors import InvalidRequestError
    from orca.model.git.webhooks import WebhookRequest, webhook_secret
    from orca.model.ids import DEFAULT_PROJECT, ProjectName, WebhookId
    from orca.model.units import format_duration

    domain = values["domain"] or ""
    if not domain and poll_s is None:
        raise InvalidRequestError(
            "--domain is required: the Git host must reach this cluster at a service's domain",
            hint="list domains with `orca routes`, or use --poll 1m if the Git host cannot reach the cluster",
        )
    last = repository.rstrip("/").removesuffix(".git").rstrip("/").rpartition("/")[2]
    name = values["name"] or re.sub(r"[^a-z0-9]+", "-", last.lower()).strip("-") or "webhook"
    secret = secrets.token_urlsafe(32)
    request = WebhookRequest(
        project=ProjectName(values["project"] or DEFAULT_PROJECT),
        repository=repository,
        domain=domain,
        secret=secret,
        branch=values["branch"] or "main",
        credentials=values["credentials"],
        prune=prune,
        rehearse=rehearse,
        directory=values["directory"] or "",
        poll_s=0 if poll_s is None else max(math.ceil(poll_s), 1),  # 0 would mean no polling
    )
    async with session.client() as client:
        reply = await client.about_webhooks.create(WebhookId(name), request)
    (made,) = reply.webhooks
    console = session.console
    if console.as_json:
        console.data({"webhook": made, "secret": secret})
        return
    if made.poll_s:
        console.line(f"{name} checks {made.branch} every {format_duration(made.poll_s)} and deploys it, starting now")
    if not made.address:
        return
    console.line(f"address  {made.address}")
    console.line(f"secret   {secret}")
    console.note("Use content type application/json and only push events. The secret will not be shown again.", "dim")
    console.note(
        f"to use a GitLab signing token instead: orca secrets set {webhook_secret(made.project, made.id)}", "dim"
    )
    console.note(f"deploy it now: orca webhook run {name}", "dim")


@webhook_command.subcommand(
    "run",
    argument("name"),
    option("--yes", "-y", "is_sure", is_flag=True, help="Accept any harm that the deploy does."),
    examples=["orca webhook run shop"],
)
async def _run(session: Session, name: str, is_sure: bool) -> None:
    """Deploy the head of a webhook's branch now, even if it was deployed before."""
    from orca.model.ids import WebhookId

    async with session.client() as client:
        reply = await client.about_webhooks.run(WebhookId(name), accepts_harm=is_sure)
    session.console.result(reply, f"triggered {name}; see `orca events` for the outcome")


@webhook_command.subcommand("enable", argument("name"), examples=["orca webhook enable shop"])
async def _enable(session: Session, name: str) -> None:
    """Enable a disabled webhook, with the same URL and secret.

    It then belongs to you, and is limited to the projects that both you and its creator could deploy.
    """
    from orca.cli.output.text_layout import clean
    from orca.model.ids import WebhookId

    async with session.client() as client:
        reply = await client.about_webhooks.enable(WebhookId(name))

    (hook,) = reply.webhooks
    text = f"enabled webhook {name}: whoever can push to {hook.branch} of {hook.repository} deploys {hook.project}"
    session.console.result(reply, clean(text))


@webhook_command.subcommand("rm", argument("name"), confirm="Remove webhook {name}?", examples=["orca webhook rm shop"])
async def _rm(session: Session, name: str) -> None:
    """Remove a webhook. Its services keep running."""
    from orca.model.ids import WebhookId

    async with session.client() as client:
        session.console.result(await client.about_webhooks.remove(WebhookId(name)), f"removed webhook {name}")


def _show(reply: WebhooksReply, console: Console) -> None:
    """Print the webhook table."""
    from orca.cli.output.text_layout import Column, clean
    from orca.model.units import format_duration

    if console.as_json:
        console.data(reply)
        return
    if not reply.webhooks:
        console.line("no webhooks; create one with `orca webhook create URL`", "dim")
        return
    columns = [
        Column(name, shrinks_to=8)
        for name in ("NAME", "PROJECT", "BRANCH", "REPOSITORY", "DEPLOYED", "ADDRESS", "STATE")
    ]
    rows = [
        [
            one.id,
            one.project,
            one.branch,
            f"{one.repository} ({one.directory})" if one.directory else one.repository,
            one.commit[:12] or "never",
            one.address or f"polls every {format_duration(one.poll_s)}",
            "disabled" if one.is_disabled else "active, rehearses" if one.rehearse else "active",
        ]
        for one in reply.webhooks
    ]
    console.table(columns, rows)
    for one in reply.webhooks:
        if one.is_disabled:
            console.note(f"{one.id} is disabled because {one.created_by} lost access; see `orca webhook enable`")
        if one.fetch_error:
            console.note(clean(f"{one.id}: cannot deploy {one.branch} yet, and keeps trying: {one.fetch_error}"), "red")
        if one.error:
            console.note(clean(f"{one.id}: failed to deploy {one.head[:12]}: {one.error}"), "red")
        for warning in one.warnings:
            console.note(clean(f"{one.id}: warning: {warning}"), "yellow")
