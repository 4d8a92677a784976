"""`orca domain`: share a domain between projects."""

from typing import Final

from orca.cli.parser_and_dispatch import Session, argument, subcommand

_ACTIONS: Final = ("ls", "share DOMAIN PROJECT...", "unshare DOMAIN [PROJECT...]")


@subcommand(
    "domain",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    more=(
        "A project-limited token cannot route a domain that another project serves, unless the domain is shared with "
        "its project. It can then take any of the domain's requests. DOMAIN may be '*.example.com', or '*' for routes "
        "without a domain. Unsharing keeps the routes that exist."
    ),
)
async def domain_command(session: Session, words: tuple[str, ...]) -> int:
    """Dispatch an `orca domain` subcommand."""
    from orca.cli.text_layout import Column, clean
    from orca.errors import InvalidRequestError
    from orca.model.ids import ProjectName

    console = session.console
    async with session.client() as client:
        match words or ("ls",):
            case ("ls",):
                reply = await client.about_domains.list()
            case ("share", domain, *projects) if domain and projects:
                reply = await client.about_domains.share(domain, [ProjectName(one) for one in projects])
            case ("unshare", domain, *projects) if domain:
                reply = await client.about_domains.unshare(domain, [ProjectName(one) for one in projects])
                console.note("existing routes stay; `orca doctor` lists those that overlap")
            case _:
                raise InvalidRequestError(
                    f"invalid arguments {' '.join(words)!r} for orca domain; expected one of: {', '.join(_ACTIONS)}"
                )
    if console.as_json:
        console.data(reply)
    elif reply.domains:
        rows = [[clean(one.domain), clean(", ".join(one.projects))] for one in reply.domains]
        console.table((Column("DOMAIN", shrinks_to=16), Column("SHARED WITH", shrinks_to=16)), rows)
    else:
        console.line("no domain is shared", "dim")
    return 0
