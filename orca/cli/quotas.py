"""`orca quota`: limit a project's total CPU, memory and replica count."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.quota_view import QuotaRequest, QuotasReply

_ACTIONS: Final = ("ls", "set PROJECT", "rm PROJECT")


@subcommand(
    "quota",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option("--cpu", metavar="CORES", help="set: CPU limit, such as 8 or 500m, or none."),
    option("--memory", metavar="SIZE", help="set: memory limit, such as 16Gi, or none."),
    option("--replicas", alias="--copies", metavar="NUMBER", help="set: replica limit, such as 40, or none."),
    more=(
        "A deploy, scale or start that would exceed the quota is rejected, and the error says what would fit. "
        "Lowering a quota does not stop running replicas. With a CPU or memory quota, every new replica must set "
        "resources.cpu or resources.memory."
    ),
)
async def quota_command(session: Session, words: tuple[str, ...], **limits: str | None) -> int:
    """Dispatch an `orca quota` subcommand."""
    from orca.errors import InvalidRequestError
    from orca.model.ids import ProjectName

    action, *names = words or ("ls",)
    if action != "set" and any(one is not None for one in limits.values()):
        raise InvalidRequestError("--cpu, --memory and --replicas only apply to orca quota set")
    async with session.client() as client:
        match action, names:
            case "ls", []:
                _show(await client.quotas(), session.console)
            case "set", [project]:
                _show(await client.set_quota(ProjectName(project), _request(limits, session)), session.console)
            case "rm", [project]:
                reply = await client.remove_quota(ProjectName(project))
                if session.console.as_json:
                    session.console.data(reply)
                else:
                    session.console.line(f"removed the quota of {project}", "green")
            case _:
                there = ", ".join(_ACTIONS)
                raise InvalidRequestError(
                    f"invalid arguments {' '.join(words)!r} for orca quota; expected one of: {there}"
                )
    return 0


def _request(limits: dict[str, str | None], session: Session) -> "QuotaRequest":
    from msgspec import UNSET

    from orca.errors import InvalidRequestError
    from orca.model.quota_view import QuotaRequest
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


def _show(reply: "QuotasReply", console: "Console") -> None:
    """Print each project's usage and limits."""
    from orca.cli.text_layout import Column, clean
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
