"""`orca token --api`: create API tokens."""

from typing import Final

from orca.cli.parser_and_dispatch import Session

API_ROLES: Final = ("admin", "deployer", "viewer")


async def create_api_token(
    session: Session, name: str, role: str, projects: tuple[str, ...], ttl_s: float | None
) -> None:
    """Create an API token and print it. It cannot be retrieved later."""
    from orca.commands import api_token_create_and_find
    from orca.model.ids import ProjectName
    from orca.model.roles_and_ca_states import ApiRole

    console = session.console
    async with session.client() as client:
        made = await api_token_create_and_find.create_api_token(
            client,
            name,
            ApiRole(role),
            projects=tuple(ProjectName(project) for project in projects),
            ttl_s=None if ttl_s is None else max(1, round(ttl_s)),
        )
    if console.as_json:
        console.data(made)
        return
    console.note(f"created API token {made.view.name} ({role}); save it now, it will not be shown again:", "dim")
    console.line(made.token)
