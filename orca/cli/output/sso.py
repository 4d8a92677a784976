"""The output of `orca sso`."""

from orca.cli.output.console import Console
from orca.cli.output.response_tables import age
from orca.cli.output.text_layout import Column, clean
from orca.model.sso import SsoReply, SsoSettings
from orca.model.units import format_duration


def show_sso(reply: SsoReply, console: Console) -> None:
    """Print the settings, the rules and the users."""
    if console.as_json:
        console.data(reply)
        return

    if reply.settings is None:
        console.line("single sign-on is off; turn it on with `orca sso set`")
    else:
        _show_settings(reply.settings, console)

    console.line()
    rights = (Column("ROLE"), Column("PROJECTS", shrinks_to=8))
    if reply.rules:
        rows = [[clean(rule.principal), rule.role.value, _projects(rule.projects)] for rule in reply.rules]
        console.table((Column("RULE"), *rights), rows)
    else:
        console.line("no rules, so nobody can sign in; add one with `orca sso allow`")

    if reply.users:
        rows = []
        for user in reply.users:
            signed_in = f"{age(user.signed_in_at_ms, reply.observation.at_ms)} ago"
            rows.append([clean(user.name), user.role.value, _projects(user.projects), str(user.sessions), signed_in])
        console.line()
        console.table((Column("USER"), *rights, Column("SESSIONS", is_number=True), Column("SIGNED IN")), rows)


def _show_settings(settings: SsoSettings, console: Console) -> None:
    fields = [
        ("issuer", settings.issuer),
        ("client ID", settings.client_id),
        ("extra scopes", " ".join(settings.scopes) or "none"),
        ("groups claim", settings.groups_claim),
        ("provider's CA", "private" if settings.ca_pem else "system trust store"),
        ("sessions last", format_duration(settings.session_ttl_s)),
        ("dashboard", ", ".join(settings.dashboard_urls) or "no single sign-on without --dashboard-url"),
        *(("redirect URI", uri) for uri in settings.redirect_uris),
    ]
    for label, value in fields:
        console.line(f"{label + ':':<15}{clean(value)}")


def _projects(projects: tuple[str, ...]) -> str:
    return clean(", ".join(projects)) or "all"
