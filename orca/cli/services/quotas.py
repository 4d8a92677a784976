"""`orca quota`: limit a project's total CPU, memory and replica count."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from orca.cli.arguments.name_completion import complete_project
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.projects.quotas import QuotaRequest, QuotasReply

_PROJECT: Final = argument("project", shell_complete=complete_project)

quota_command = CommandGroup(
    "quota",
    default="ls",
    more="A deploy, scale or start that would exceed the quota is rejected, and the error says what would fit.",
)


@quota_command.subcommand("ls", examples=["orca quota ls"])
async def _ls(session: Session) -> None:
    """List the quotas, and how much of each is used."""
    async with session.client() as client:
        _show(await client.quotas(), session.console)


@quota_command.subcommand(
    "set",
    _PROJECT,
    option("--cpu", metavar="CORES", help="CPU limit, such as 8 or 500m, or none."),
    option("--memory", metavar="SIZE", help="Memory limit, such as 16Gi, or none."),
    option("--replicas", alias="--copies", metavar="NUMBER", help="Replica limit, such as 40, or none."),
    examples=["orca quota set shop --cpu 8 --memory 16Gi"],
)
async def _set(session: Session, project: str, **limits: str | None) -> None:
    """Set or change a project's limits.

    Lowering a quota does not stop running replicas. With a CPU or memory quota, every new replica must set
    resources.cpu or resources.memory.
    """
    from orca.model.ids import ProjectName

    async with session.client() as client:
        _show(await client.set_quota(ProjectName(project), _request(limits, session)), session.console)


@quota_command.subcommand("rm", _PROJECT, confirm="Remove the quota of {project}?", examples=["orca quota rm shop"])
async def _rm(session: Session, project: str) -> None:
    """Remove all limits of a project."""
    from orca.model.ids import ProjectName

    async with session.client() as client:
        session.console.result(await client.remove_quota(ProjectName(project)), f"removed the quota of {project}")


def _request(limits: dict[str, str | None], session: Session) -> QuotaRequest:
    from msgspec import UNSET

    from orca.errors import InvalidRequestError
    from orca.model.projects.quotas import QuotaRequest
    from orca.model.units import parse_bytes, parse_cpu

    def read(name: str, parse: Callable[[str], int]) -> Any:
        given = limits[name]
        if given is None:
            return UNSET
        try:
            return None if given == "none" else parse(given)
        except ValueError as error:
            raise InvalidRequestError(f"{session.spelling(f'--{name}')} {given}: {error}") from error

    return QuotaRequest(
        cpu_milli=read("cpu", parse_cpu), memory_bytes=read("memory", parse_bytes), copies=read("replicas", int)
    )


def _show(reply: QuotasReply, console: Console) -> None:
    """Print each project's usage and limits."""
    from orca.cli.output.text_layout import Column, clean
    from orca.model.units import format_bytes, format_cpu

    if console.as_json:
        console.data(reply)
        return
    if not reply.quotas:
        console.line("no project has a quota", "dim")
        return

    def of(taken: int, limit: int | None, shown: Callable[[int], str]) -> str:
        return f"{shown(taken)} of {'unlimited' if limit is None else shown(limit)}"

    names = ("CPU", "MEMORY", "REPLICAS")
    rows = [
        [
            clean(one.project),
            of(one.cpu_milli_taken, one.cpu_milli, format_cpu),
            of(one.memory_bytes_taken, one.memory_bytes, format_bytes),
            of(one.copies_taken, one.copies, str),
        ]
        for one in reply.quotas
    ]
    console.table((Column("PROJECT", shrinks_to=10), *(Column(name, is_number=True) for name in names)), rows)
    for one in reply.quotas:
        if one.unbound:
            replicas = "1 replica has" if one.unbound == 1 else f"{one.unbound} replicas have"
            console.line(f"! {clean(one.project)}: {replicas} no CPU or memory limit; a missing limit counts as zero")
