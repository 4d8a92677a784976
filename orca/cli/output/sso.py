"""The output of `orca sso`."""

from typing import Final

from orca.cli.output.console import Console
from orca.cli.output.response_tables import age
from orca.cli.output.text_layout import Column, clean
from orca.model.access.sso import CredentialKind, SsoCredential, SsoReply, SsoSettings, redirect_uris_of
from orca.model.units import format_duration

_NOUNS: Final = {
    CredentialKind.API_TOKEN: "API token",
    CredentialKind.JOIN_TOKEN: "join token",
}


def show_sso(reply: SsoReply, console: Console) -> None:
    """Print the settings, the rules and the users."""
    if console.as_json:
        console.data(reply)
        return

    if reply.settings is None:
        console.line("single sign-on is off; turn it on with `orca sso set`")
        for uri in reply.redirect_uris:
            console.line(f"redirect URI:  {clean(uri)}")
    else:
        _show_settings(reply.settings, reply.dashboard_urls or reply.settings.dashboard_urls, console)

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
            access = [user.role.value, _projects(user.projects)]
            rows.append([clean(user.name), *access, str(user.sessions), signed_in, clean(user.id)])
        columns = (Column("USER"), *rights, Column("SESSIONS", is_number=True), Column("SIGNED IN"), Column("ID"))
        console.line()
        console.table(columns, rows)

    if reply.former_users:
        rows = []
        for former in reply.former_users:
            kept = [_title(credential) for credential in reply.credentials if credential.user == former.name]
            rows.append([clean(former.name), clean(", ".join(kept)), clean(former.id)])
        console.line()
        console.table((Column("FORMER USER"), Column("STILL HAS", shrinks_to=20), Column("ID")), rows)


def show_effects(reply: SsoReply, console: Console, own_token: str, *, is_done: bool) -> None:
    """Warn of the access that a change ends or has ended, and of that which it leaves."""
    sessions = [credential for credential in reply.ended if credential.kind is CredentialKind.SESSION]
    if sessions:
        users = ", ".join(sorted({session.user for session in sessions}))
        is_own = any(f"-{session.id}-" in own_token for session in sessions)
        verb = "signed out" if is_done else "this signs out"
        console.warning(clean(f"{verb} {users}{', which includes your own session' if is_own else ''}"))

    for credential in reply.ended:
        title = f"{_title(credential)} of {credential.user}"
        if credential.kind is CredentialKind.WEBHOOK:
            verb = "disabled" if is_done else "this disables"
            console.warning(clean(f"{verb} {title}; `orca webhook enable {credential.id}` brings it back"))
        elif credential.kind is not CredentialKind.SESSION:
            console.warning(clean(f"{'revoked' if is_done else 'this revokes'} {title}"))

    _show_remaining(reply, console)


def _show_remaining(reply: SsoReply, console: Console) -> None:
    kept: dict[str, list[str]] = {}
    for credential in reply.remaining:
        if credential.kind is CredentialKind.NODE:
            text = f"node {credential.name} joined with a join token of {credential.user}, and stays in the cluster"
            console.warning(clean(f"{text}; if they control it, run `orca nodes rm {credential.name}`"))
        else:
            kept.setdefault(credential.user, []).append(_title(credential))

    # The hint uses the ID, because the name may be ambiguous.
    ids = {user.name: user.id for user in reply.users} | {user.name: user.id for user in reply.former_users}
    for name, titles in kept.items():
        remedy = f"orca sso revoke {ids.get(name, name)} --all"
        console.warning(clean(f"{name} keeps access through {', '.join(titles)}; end that with `{remedy}`"))


def warn_of_unidentified_users(reply: SsoReply, console: Console) -> None:
    """Name the users without a subject who have access. Any of them may be a revoked user's earlier address."""
    owners = {credential.user for credential in reply.credentials if credential not in reply.remaining}
    names = [user.name for user in reply.users if not user.subject and (user.sessions or user.name in owners)]
    names += [user.name for user in reply.former_users if not user.subject and user.name in owners]
    if names:
        text = "these users are known only by name; if one is the same person under an earlier address, revoke it too"
        console.warning(clean(f"{text}: {', '.join(names)}"))


def _title(credential: SsoCredential) -> str:
    return f"{_NOUNS.get(credential.kind, credential.kind.value)} {credential.name}"


def _show_settings(settings: SsoSettings, dashboard_urls: tuple[str, ...], console: Console) -> None:
    fields = [
        ("issuer", settings.issuer),
        ("client ID", settings.client_id),
        ("extra scopes", " ".join(settings.scopes) or "none"),
        ("groups claim", settings.groups_claim),
        ("provider's CA", "private" if settings.ca_pem else "system trust store"),
        ("sessions last", format_duration(settings.session_ttl_s)),
        ("dashboard", ", ".join(dashboard_urls) or "no address yet; give it one with `orca domain dashboard NAME`"),
        *(("redirect URI", uri) for uri in redirect_uris_of(dashboard_urls)),
    ]
    for label, value in fields:
        console.line(f"{label + ':':<15}{clean(value)}")


def _projects(projects: tuple[str, ...]) -> str:
    return clean(", ".join(projects)) or "all"
