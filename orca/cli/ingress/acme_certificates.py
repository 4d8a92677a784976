"""`orca certs`: manage ACME certificates and the CA that issues them."""

from typing import TYPE_CHECKING, Final

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.ingress.certificates import CertificatesReply, CertificateView

PUBLIC: Final = "https://acme-v02.api.letsencrypt.org/directory"
STAGING: Final = "https://acme-staging-v02.api.letsencrypt.org/directory"

certs_command = CommandGroup(
    "certs",
    default="ls",
    more=(
        "Once the cluster has a CA, each new public domain gets a certificate. One that was served earlier needs "
        'tls = "acme" in [service.ingress]. Certificates are ordered and '
        "renewed automatically and served by every node. Until one is issued, the ingress CA provides a temporary "
        "certificate. No CA is contacted before you run `orca certs use --agree`."
    ),
)


@certs_command.subcommand("ls", examples=["orca certs ls"])
async def _ls(session: Session) -> None:
    """List certificates with their expiry and any failures."""
    async with session.client() as client:
        _show(await client.certificates(), session.console)


@certs_command.subcommand(
    "renew",
    argument("domains", nargs=-1, required=True, metavar="DOMAIN..."),
    examples=["orca certs renew example.com"],
)
async def _renew(session: Session, domains: tuple[str, ...]) -> None:
    """Order new certificates now."""
    async with session.client() as client:
        for domain in domains:
            reply = await client.renew_certificate(domain)
    session.console.result(reply, f"{', '.join(domains)}: renewal requested; run `orca certs` to see the result")


@certs_command.subcommand(
    "use",
    argument("contacts", nargs=-1, metavar="[EMAIL...]"),
    option("--agree", is_flag=True, help="Accept the CA's terms of service."),
    option("--staging", is_flag=True, help="Use the Let's Encrypt staging CA, which browsers do not trust."),
    option("--directory", default="", metavar="URL", help="ACME directory of a CA other than Let's Encrypt."),
    option("--roots", default="", metavar="FILE", help="PEM root certificates for verifying the CA's HTTPS endpoint."),
    option("--key-id", default="", metavar="ID", help="Key ID for external account binding."),
    option("--key-secret", default="", metavar="NAME", help="Cluster secret that holds the binding key."),
    examples=["orca certs use you@example.com --agree"],
)
async def _use(session: Session, contacts: tuple[str, ...], agree: bool, staging: bool, **values: str) -> None:
    """Order certificates from Let's Encrypt or another ACME CA."""
    import trio

    from orca.errors import InvalidRequestError
    from orca.model.ingress.certificates import UseIssuerRequest

    if staging and values["directory"]:
        raise InvalidRequestError(
            "--staging only applies to Let's Encrypt; pass the CA's full staging URL to --directory"
        )
    async with session.client() as client:
        request = UseIssuerRequest(
            directory=values["directory"] or (STAGING if staging else PUBLIC),
            agree=agree,
            contacts=tuple(contact if ":" in contact else f"mailto:{contact}" for contact in contacts),
            roots=await trio.to_thread.run_sync(_read, values["roots"]) if values["roots"] else "",
            key_id=values["key_id"],
            key_secret=values["key_secret"],
        )
        reply = await client.use_issuer(request)
    scope = 'new public domains get its certificates; one that is already served needs tls = "acme"'
    session.console.result(reply, f"now using ACME directory {request.directory}\n{scope}")


@certs_command.subcommand("off", examples=["orca certs off"])
async def _off(session: Session) -> None:
    """Stop ordering and renewing certificates."""
    from orca.model.ingress.certificates import UseIssuerRequest

    async with session.client() as client:
        reply = await client.use_issuer(UseIssuerRequest(directory=""))
    session.console.result(reply, "ACME is disabled; existing certificates are served until they expire")


def _read(path: str) -> str:
    """Read a PEM file. Blocks. Raises InvalidRequestError."""
    from orca.text import read_text_file

    return read_text_file(path)


def _show(reply: CertificatesReply, console: Console) -> None:
    """Print the certificate table and any failures."""
    from orca.cli.cluster.nodes_and_gossip import format_span
    from orca.cli.output.text_layout import Column, clean

    if console.as_json:
        console.data(reply)
        return
    if reply.issuer is None:
        console.line("no ACME CA is configured; run `orca certs use EMAIL --agree`", "yellow")
    else:
        console.line(
            f"ACME directory: {clean(reply.issuer.directory)}, terms accepted by {clean(reply.issuer.agreed_by)}", "dim"
        )
    if not reply.certificates:
        console.line('no domain has a public certificate; deploy a new one, or set tls = "acme"', "dim")
        return
    now_ms = reply.observation.at_ms

    def row(one: CertificateView) -> list[str]:
        until = "" if one.until_ms is None else f"in {format_span(max(0, one.until_ms - now_ms))}"
        due = "" if one.next_at_ms is None else f"in {format_span(max(0, one.next_at_ms - now_ms))}"
        return [
            clean(one.domain),
            clean(one.issuer) or "ingress CA",
            until,
            "now" if one.is_ordered else due,
            str(one.failures or ""),
        ]

    columns = (
        Column("DOMAIN", shrinks_to=16),
        Column("ISSUER", shrinks_to=10),
        Column("EXPIRES", is_number=True),
        Column("RENEWS", is_number=True),
        Column("FAILURES", is_number=True),
    )
    console.table(columns, [row(one) for one in reply.certificates])
    for one in reply.certificates:
        if one.failures:
            console.line(f"{clean(one.domain)}: {clean(one.failure)}", "red")
