"""`orca certs`: manage ACME certificates and the CA that issues them."""

from typing import TYPE_CHECKING, Final

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.certificate_view import CertificatesReply, CertificateView

PUBLIC: Final = "https://acme-v02.api.letsencrypt.org/directory"
STAGING: Final = "https://acme-staging-v02.api.letsencrypt.org/directory"
_ACTIONS: Final = ("ls", "renew DOMAIN...", "use [EMAIL...]", "off")


@subcommand(
    "certs",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option("--agree", is_flag=True, help="use: accept the CA's terms of service."),
    option("--staging", is_flag=True, help="use: use the Let's Encrypt staging CA, which browsers do not trust."),
    option("--directory", default="", metavar="URL", help="use: ACME directory of a CA other than Let's Encrypt."),
    option(
        "--roots", default="", metavar="FILE", help="use: PEM root certificates for verifying the CA's HTTPS endpoint."
    ),
    option("--key-id", default="", metavar="ID", help="use: key ID for external account binding."),
    option("--key-secret", default="", metavar="NAME", help="use: cluster secret that holds the binding key."),
    more=(
        'A service requests a certificate with tls = "acme" in [service.ingress]. Certificates are ordered and '
        "renewed automatically and served by every node. Until one is issued, the cluster CA provides a temporary "
        "certificate. No CA is contacted before you run `orca certs use --agree`."
    ),
)
async def certs_command(  # noqa: PLR0913, PLR0917 - one parameter per option
    session: Session,
    words: tuple[str, ...],
    agree: bool,
    staging: bool,
    directory: str,
    roots: str,
    key_id: str,
    key_secret: str,
) -> int:
    """Dispatch an `orca certs` subcommand."""
    import trio

    from orca.errors import InvalidRequestError
    from orca.model.certificate_view import UseIssuerRequest

    console = session.console
    action, *names = words or ("ls",)
    if action != "use" and (agree or staging or directory or roots or key_id or key_secret):
        raise InvalidRequestError("these options only apply to orca certs use")
    if staging and directory:
        raise InvalidRequestError(
            "--staging only applies to Let's Encrypt; pass the CA's full staging URL to --directory"
        )
    async with session.client() as client:
        match action:
            case "ls" if not names:
                _show(await client.certificates(), console)
            case "renew" if names:
                for name in names:
                    reply = await client.renew_certificate(name)
                _print_result(
                    reply, console, f"{', '.join(names)}: renewal requested; run `orca certs` to see the result"
                )
            case "use":
                vouching = await trio.to_thread.run_sync(_read, roots) if roots else ""
                request = UseIssuerRequest(
                    directory=directory or (STAGING if staging else PUBLIC),
                    agree=agree,
                    contacts=tuple(name if ":" in name else f"mailto:{name}" for name in names),
                    roots=vouching,
                    key_id=key_id,
                    key_secret=key_secret,
                )
                _print_result(
                    await client.use_issuer(request), console, f"now using ACME directory {request.directory}"
                )
            case "off" if not names:
                reply = await client.use_issuer(UseIssuerRequest(directory=""))
                _print_result(reply, console, "ACME is disabled; existing certificates are served until they expire")
            case _:
                text = " ".join(words)
                raise InvalidRequestError(
                    f"invalid arguments {text!r} for orca certs; expected one of: {', '.join(_ACTIONS)}"
                )
    return 0


def _read(path: str) -> str:
    """Read a PEM file. Blocks. Raises InvalidRequestError."""
    from pathlib import Path

    from orca.errors import InvalidRequestError

    try:
        return Path(path).read_text(encoding="ascii")
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidRequestError(f"cannot read {path}: {error}") from error


def _print_result(reply: "CertificatesReply", console: "Console", line: str) -> None:
    if console.as_json:
        console.data(reply)
    else:
        console.line(line, "green")


def _show(reply: "CertificatesReply", console: "Console") -> None:
    """Print the certificate table and any failures."""
    from orca.cli.nodes_and_gossip import format_span
    from orca.cli.text_layout import Column, clean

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
        console.line('no service requests a public certificate; set tls = "acme" in [service.ingress]', "dim")
        return
    now_ms = reply.observation.at_ms

    def row(one: "CertificateView") -> list[str]:
        until = "" if one.until_ms is None else f"in {format_span(max(0, one.until_ms - now_ms))}"
        due = "" if one.next_at_ms is None else f"in {format_span(max(0, one.next_at_ms - now_ms))}"
        return [
            clean(one.domain),
            clean(one.issuer) or "cluster CA",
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
