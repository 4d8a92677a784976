"""Describe the roles and lag of a replicated database."""

from collections.abc import Iterator

from orca.cli.output.text_layout import clean
from orca.messages.move_warnings import unreplicated_text
from orca.model.postgres import PostgresMemberView, PostgresRole, PostgresView
from orca.model.units import format_bytes


def role_text(view: PostgresView, member: PostgresMemberView) -> str:
    """Return a member's role. A replaced primary keeps that role until its node hears of the change."""
    is_replaced = member.role is PostgresRole.PRIMARY and member.node != view.primary
    return "former primary" if is_replaced else member.role.value


def lag_text(member: PostgresMemberView) -> str:
    """Return the WAL that a standby has yet to store; empty for other roles."""
    if member.lag_bytes is not None:
        return format_bytes(member.lag_bytes)
    if member.role is not PostgresRole.STANDBY:
        return ""
    return "unknown lag" if member.is_streaming else "not streaming"


def members_text(view: PostgresView) -> str:
    """Format the members as `n1 primary, n2 standby (lag 0 B)`."""
    parts = []
    for one in sorted(view.members, key=lambda one: one.node != view.primary):
        lag = lag_text(one) and f" ({'' if one.lag_bytes is None else 'lag '}{lag_text(one)})"
        parts.append(f"{one.node_name} {role_text(view, one)}{lag}")
    return clean(", ".join(parts))


def problem_lines(name: str, view: PostgresView) -> Iterator[str]:
    """Yield the problem of the database `name`, then those of its members."""
    if view.problem:
        yield clean(f"! {name}: {view.problem}")
    for one in view.members:
        if one.problem not in view.problem:
            yield clean(f"! {name} on {one.node_name}: {one.problem}")
    if view.unreplicated:
        yield clean(f"! {unreplicated_text(name, view)}")
