"""Tab completion of the names of saved contexts."""

import os

import asyncclick as click


def complete_context(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Complete context names."""
    from orca.client.contexts import DEFAULT_CONTEXT, ContextStore
    from orca.errors import OrcaError

    try:
        names = (DEFAULT_CONTEXT, *ContextStore(os.environ).load().contexts)
    except OrcaError:
        return []
    return sorted(name for name in names if name.startswith(incomplete))
