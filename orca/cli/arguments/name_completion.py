"""Tab completion of service, replica, node, revision and secret names.

Names are fetched from the node on demand. `orca shell` passes its cached names in the click context instead.
"""

from collections import Counter
from typing import TYPE_CHECKING, Final

import asyncclick as click

if TYPE_CHECKING:
    from orca.client import NodeReads
    from orca.repl.cluster_cache import ClusterCache

RESPONSE_S_MAX: Final = 1.0


def complete_service(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete service names."""
    return _matching(_names(ctx, with_replicas=False), incomplete)


def complete_target(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete service and replica names."""
    return _matching(_names(ctx, with_replicas=True), incomplete)


def complete_project(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of projects that have services."""
    projects = {name.rpartition("/")[0] or "default" for name in complete_service(ctx, param, "")}
    return sorted(name for name in projects if name.startswith(incomplete))


def complete_resource(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete service, replica and node names."""
    return [*complete_target(ctx, param, incomplete), *complete_member(ctx, param, incomplete)]


def _matching(names: list[str], incomplete: str) -> list[str]:
    """Return the names that start with `incomplete`, and once it is not empty, the unambiguous short names that do."""
    short = Counter(name.rpartition("/")[2] for name in names) if incomplete else {}
    unique = (name for name, count in short.items() if count == 1)
    return sorted(name for name in {*names, *unique} if name.startswith(incomplete))


def complete_member(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete node names."""
    known: ClusterCache | None = ctx.find_root().obj
    if known is not None:
        return [name for name in known.nodes if name.startswith(incomplete)]
    from orca.cli.parser_and_dispatch import run_without_loop
    from orca.errors import OrcaError

    try:
        members = run_without_loop(_reads(ctx).nodes()).members
    except OrcaError:
        return []
    return sorted(one.name for one in members if one.name.startswith(incomplete))


def complete_token(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete the IDs of join tokens."""
    if ctx.find_root().obj is not None:
        return []
    from orca.cli.parser_and_dispatch import run_without_loop
    from orca.errors import OrcaError

    try:
        tokens = run_without_loop(_reads(ctx).tokens()).tokens
    except OrcaError:
        return []
    return sorted(str(one.id) for one in tokens if one.id.startswith(incomplete))


def complete_revision(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete the revisions that the named service can roll back to, newest first."""
    from orca.cli.parser_and_dispatch import run_without_loop
    from orca.errors import OrcaError
    from orca.model.ids import DEFAULT_PROJECT

    known: ClusterCache | None = ctx.find_root().obj
    if known is not None:
        kept = known.revisions
    else:
        try:
            kept = {one.id: one.earlier_revisions for one in run_without_loop(_reads(ctx).services()).services}
        except OrcaError:
            return []
    # An option without a value stops parsing and leaves the preceding arguments in `ctx.args`.
    name = ctx.params.get("name") or next(iter(ctx.args), "")
    meant = [one for one in kept if one in {name, f"{DEFAULT_PROJECT}/{name}"}]
    meant = meant or [one for one in kept if one.endswith(f"/{name}")]
    numbers = kept[meant[0]] if len(meant) == 1 else ()
    return [text for text in map(str, reversed(numbers)) if text.startswith(incomplete)]


def complete_secret(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete secret names, relative to the given options."""
    from orca.cli.parser_and_dispatch import run_without_loop
    from orca.errors import OrcaError
    from orca.model.ids import DEFAULT_PROJECT

    known: ClusterCache | None = ctx.find_root().obj
    try:
        ids = [one.id for one in run_without_loop(_reads(ctx).secrets()).secrets] if known is None else known.secrets
    except OrcaError:
        return []
    project = "" if ctx.params.get("for_cluster") else ctx.params.get("project")
    if project is None:
        names = [one.removeprefix(f"{DEFAULT_PROJECT}/") for one in ids if not one.startswith("/")]
    else:
        names = [one.partition("/")[2] for one in ids if one.startswith(f"{project}/")]
    given = ctx.params.get("names") or ()
    return sorted(name for name in names if name.startswith(incomplete) and name not in given)


def _reads(ctx: click.Context) -> NodeReads:
    from orca.cli.output.console import Console
    from orca.cli.parser_and_dispatch import Session

    def given(name: str) -> str | None:
        return ctx.params.get(name) or ctx.find_root().params.get(name)

    session = Session(
        Console(is_quiet=True), given("node"), given("api_token"), given("ca_file"), context=given("context_name") or ""
    )
    return session.in_context().reads(timeout_s=RESPONSE_S_MAX)


def _names(ctx: click.Context, *, with_replicas: bool) -> list[str]:
    known: ClusterCache | None = ctx.find_root().obj
    if known is not None:
        return sorted((*known.services, *known.copies) if with_replicas else known.services)
    from orca.cli.parser_and_dispatch import run_without_loop
    from orca.commands.name_resolution import current_replicas, slot_name
    from orca.errors import OrcaError
    from orca.model.ids import display_name

    try:
        services = run_without_loop(_reads(ctx).services()).services
    except OrcaError:
        return []  # completion must not print errors
    names = [display_name(service.id) for service in services]
    if with_replicas:
        names += [slot_name(replica) for service in services for replica in current_replicas(service)]
    return sorted(names)
