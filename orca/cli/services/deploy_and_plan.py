"""`orca deploy` and `orca plan`."""

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import asyncclick as click

from orca.cli.arguments.time_option import Duration, PointInTime
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.services.lifecycle import run_change, wait_options

if TYPE_CHECKING:
    from orca.cli.services.service_files import LoadedInput
    from orca.client import NodeClient
    from orca.commands.change_outcome import ChangeOutcome
    from orca.commands.progress import Report
    from orca.model.previews import CopyRequest
    from orca.model.updates.progress import RehearsalRequest

EXIT_CHANGES: Final = 10
_FILES: Final = (
    "PATH (default: .) is a service.toml, a Compose file, a directory that contains one of them or "
    "services/<project>/service.toml, or - for standard input. In a directory, compose.override.yaml and the COMPOSE_* "
    "variables of .env apply as in Docker Compose. The project remembers -f, --profile, --env-file and the untracked "
    "files that it needs, for later deploys and pushes."
)


def _file_options() -> tuple[click.Parameter, ...]:
    return (
        argument("paths", nargs=-1, metavar="[PATH...]", type=click.Path()),
        option(
            "-f",
            "--file",
            "compose_files",
            multiple=True,
            metavar="FILE",
            type=click.Path(),
            help="Compose file; later ones are merged into the first (repeatable).",
        ),
        option("-p", "--project-name", default="", metavar="NAME", help="Compose project name; overrides the files."),
        option("--project", metavar="NAME", help="Project for files that do not set one."),
        option("--profile", "profiles", multiple=True, metavar="NAME", help="Compose profile to enable (repeatable)."),
        option(
            "--env-file",
            "env_files",
            multiple=True,
            metavar="FILE",
            help="Variables to use instead of .env (repeatable).",
        ),
        option(
            "--forget",
            multiple=True,
            metavar="WHAT",
            help="Stop using the remembered option file, profile or env-file, or an untracked file (repeatable).",
        ),
        option("--prune", is_flag=True, help="Remove services of these projects that are not in the files."),
        option("--data-from", metavar="PROJECT", help="Make this new project a preview, with that project's data."),
        option(
            "--data-at",
            "data_at_ms",
            type=PointInTime(selects_data=True),
            help="Copy the data of this time, such as 2h or 14:30 (local unless it has a zone).",
        ),
        option("--expires", "expires_s", type=Duration(), help="Delete the preview and its data after this time."),
        option("--budget", metavar="SIZE", help="Let a preview or rehearsal grow by this much, such as 5Gi."),
        option(
            "--allow",
            "allows",
            multiple=True,
            type=click.Choice(["outgoing", "schedules", "backups"]),
            help="Lift a restriction of the preview for good, or of the rehearsal (repeatable).",
        ),
    )


def _budget_bytes(text: str) -> int:
    from orca.errors import InvalidRequestError
    from orca.model.previews import BUDGET_BYTES_MIN
    from orca.model.units import parse_bytes

    try:
        budget_bytes = parse_bytes(text)
    except ValueError as error:
        raise InvalidRequestError(f"--budget: {error}") from error
    if budget_bytes < BUDGET_BYTES_MIN:
        raise InvalidRequestError("--budget must be at least 16Mi", hint="give a unit, as in `--budget 5Gi`")
    return budget_bytes


def _preview_request(values: dict[str, Any]) -> CopyRequest | None:
    from orca.errors import InvalidRequestError
    from orca.model.ids import ProjectName
    from orca.model.previews import LIFETIME_S_MAX, Allowance, CopyRequest

    source, expires_s = values["data_from"], values["expires_s"]
    if values.get("rehearse") and source is None and values["data_at_ms"] is None and expires_s is None:
        return None  # --budget and --allow are meant for the rehearsal's preview
    if source is not None and not source.removesuffix("/"):  # an unset variable must not make this a plain deploy
        raise InvalidRequestError("--data-from needs the name of a project")
    if expires_s is not None and not 1 <= expires_s <= LIFETIME_S_MAX:
        raise InvalidRequestError("--expires must be from 1s to 366d")
    request = CopyRequest(
        source=None if source is None else ProjectName(source.removesuffix("/")),
        at_ms=values["data_at_ms"],
        expires_s=expires_s,
        allows=tuple(map(Allowance, dict.fromkeys(values["allows"]))),
        budget_bytes=None if values["budget"] is None else _budget_bytes(values["budget"]),
    )
    if request != CopyRequest() and values.get("adopt"):
        raise InvalidRequestError("a preview cannot --adopt the volumes of a Compose project")
    return None if request == CopyRequest() else request


def _rehearsal_request(values: dict[str, Any]) -> RehearsalRequest | None:
    import re

    from orca.errors import InvalidRequestError
    from orca.model.updates.progress import RehearsalRequest
    from orca.model.updates.setting import DOWNTIME_S_MAX, DOWNTIME_S_MIN, PAGE_PATTERN, PAGES_MAX

    if not values["rehearse"]:
        if values["pages"] or values["downtime_s"] is not None:
            raise InvalidRequestError("--check and --downtime need --rehearse")
        if values["exempt"]:
            raise InvalidRequestError("--exempt needs --rehearse")
        return None

    request = RehearsalRequest(
        check=tuple(values["pages"]),
        downtime_s=values["downtime_s"],
        exempt=tuple(values["exempt"]),
        budget_bytes=None if values["budget"] is None else _budget_bytes(values["budget"]),
        allows_outgoing="outgoing" in values["allows"],
    )
    if set(values["allows"]) - {"outgoing"}:
        raise InvalidRequestError("a rehearsal runs no schedules or backups; it can only `--allow outgoing`")
    if values["adopt"]:
        raise InvalidRequestError("--rehearse and --adopt are mutually exclusive")
    if len(request.check) > PAGES_MAX or not all(re.match(PAGE_PATTERN, path) for path in request.check):
        raise InvalidRequestError(f"--check takes up to {PAGES_MAX} percent-encoded paths, such as /login")
    if request.downtime_s is not None and not DOWNTIME_S_MIN <= request.downtime_s <= DOWNTIME_S_MAX:
        raise InvalidRequestError("--downtime must be from 10s to 2h")
    return request


async def _load(
    client: NodeClient, session: Session, values: dict[str, Any], *, prune: bool, is_plan: bool = False
) -> LoadedInput:
    """Load the files named on the command line."""
    from pathlib import Path

    import msgspec
    import trio

    from orca.cli.services.deploy_input import load_for_cluster
    from orca.cli.services.service_files import FileOptions, read_environment
    from orca.commands.deploy_docker_credentials import with_docker_logins
    from orca.commands.project_directories import Upload
    from orca.model.ids import ProjectName
    from orca.specs.compose_options import ComposeOptions

    environment = await trio.to_thread.run_sync(
        read_environment, values["env_files"], session.console.environ, abandon_on_cancel=True
    )
    env_files = tuple(map(Path, values["env_files"]))
    options = FileOptions(
        project=ProjectName(values["project"]) if values["project"] else None,
        profiles=frozenset(values["profiles"]),
        environment=environment,
        shell=dict(session.console.environ),
        prune=prune,
        compose_files=tuple(values["compose_files"]),
        forget=tuple(values["forget"]),
        compose=ComposeOptions(name=values["project_name"], has_env_files=bool(env_files), env_files=env_files),
    )
    upload = Upload(is_plan=is_plan, data_from=values["data_from"])
    paths = values["paths"] or (() if options.compose_files else (".",))
    # An adoption takes over the very directories that Compose has.
    loaded = await load_for_cluster(client, paths, options, None if values.get("adopt") else upload)
    return msgspec.structs.replace(loaded, given=await with_docker_logins(loaded.given))


@subcommand(
    "deploy",
    *_file_options(),
    option(
        "--adopt",
        is_flag=True,
        help="Stop the same project in Docker Compose and take over its volumes; restart it if the deploy fails.",
    ),
    option("--rehearse", is_flag=True, help="Try the release on a copy of the data first, and undo it if it fails."),
    option("--check", "pages", multiple=True, metavar="PATH", help="Page that a rehearsal compares (repeatable)."),
    option("--downtime", "downtime_s", type=Duration(), help="How long clients may wait after a rehearsal."),
    option("--exempt", multiple=True, metavar="NAME", help="Table or file that a rehearsal may lose (repeatable)."),
    option("--note", default="", metavar="TEXT", help="Note to store with the revision; shown by orca history."),
    option("--lock", "takes_lock", is_flag=True, help="Block other deploys until this one finishes."),
    option(
        "--lock-id",
        "lock",
        alias="--under",
        default="",
        metavar="ID",
        help="Deploy under a lock held with orca lock acquire.",
    ),
    option("--yes", "-y", "is_sure", is_flag=True, help="Accept any harm that the deploy does, and ask nothing."),
    *wait_options(),
    more=_FILES
    + "\n\nImages with a build section are built first. The command waits until every replica is healthy. If one "
    "fails, it prints the reason and the last log lines and exits with code 1. The old revision keeps serving, "
    "unless it had to stop first, as one does that writes to a volume or publishes a port."
    "\n\nTo deploy with git push: git remote add orca orca::PROJECT",
    examples=[
        "orca deploy",
        "orca deploy -f compose.yaml -f production.yaml --prune",
        "orca deploy --rehearse --check / --check /login",
        "orca deploy -p pr-7 --data-from shop --expires 3d",
    ],
)
async def deploy_command(
    session: Session,
    is_detached: bool,
    timeout_s: float | None,
    note: str,
    prune: bool,
    lock: str,
    **values: Any,
) -> int:
    """Deploy services from files."""
    from orca.cli.confirmation import can_ask, confirm_despite
    from orca.commands.compose_adoption import adopt_and_deploy, with_compose_warnings
    from orca.commands.consent import Consent
    from orca.commands.deploy import DeployOptions, deploy_services
    from orca.commands.deploy_with_lock import deploy_locked
    from orca.errors import InvalidRequestError, OrcaError

    takes_lock, preview = values.pop("takes_lock"), _preview_request(values)
    rehearsal = _rehearsal_request(values)
    ask = partial(confirm_despite, session.console) if can_ask(session.console) and not values["is_sure"] else None
    if takes_lock and (lock or is_detached):
        other = session.spelling("--lock-id") if lock else "--detach"
        raise InvalidRequestError(f"--lock and {other} are mutually exclusive")

    async def change(client: NodeClient, report: Report) -> ChangeOutcome:
        try:
            ticket = await client.begin_deploy()
        except OrcaError:
            await _load(
                client, session, values, prune=prune
            )  # problems in the files are reported even without a cluster
            raise
        loaded = await _load(client, session, values, prune=prune)
        options = DeployOptions(
            prune=prune,
            note=note,
            is_detached=is_detached,
            timeout_s=timeout_s,
            lock=lock,
            ticket=ticket,
            copy=preview,
            rehearsal=rehearsal,
            confirm=ask,
            consent=Consent(is_given=values["is_sure"], ask=ask),
        )
        deploy = deploy_locked if takes_lock else deploy_services
        if not values["adopt"]:
            return await deploy(
                client, await with_compose_warnings(client, loaded.projects, loaded.given), report, options
            )
        try:
            return await adopt_and_deploy(client, loaded.projects, loaded.given, report, options, deploy)
        finally:
            session.console.interrupt_note = ""  # an interrupted adoption does not continue in the background

    return await run_change(session, change, is_deploy=True)


@subcommand(
    "plan",
    *_file_options(),
    option("--exit-code", "has_exit_code", is_flag=True, help="Exit with code 10 if there are changes."),
    more=_FILES + " The exit code is 1 if a replica cannot be placed.",
    examples=["orca plan --exit-code"],
)
async def plan_command(session: Session, prune: bool, has_exit_code: bool, **values: Any) -> int:
    """Show what a deploy would change."""
    from msgspec.structs import replace

    from orca.cli.output.progress import ProgressView
    from orca.cli.services import plan_diff
    from orca.commands.compose_adoption import with_compose_warnings
    from orca.commands.plan import has_changes, plan_services

    view = ProgressView(session.console)
    async with session.client() as client:
        loaded = await _load(client, session, values, prune=prune, is_plan=True)
        given = await with_compose_warnings(client, loaded.projects, loaded.given, is_plan=True)
        reply = await plan_services(client, given, view, prune=prune, copy=_preview_request(values))
    if session.console.as_json:
        session.console.data(replace(reply, warnings=tuple(view.warnings)))
    else:
        plan_diff.plan(reply, session.console)
    if any(one.node is None for service in reply.services for one in service.placements):
        return 1
    return EXIT_CHANGES if has_exit_code and has_changes(reply) else 0
