"""The API call that attaches to a run."""

from contextlib import AbstractAsyncContextManager
from urllib.parse import quote

from orca.client.api import NodeClient
from orca.client.exec_channel_interface import ExecChannel
from orca.client.reads import target_of
from orca.model.ids import AllocationId


def attach(
    client: NodeClient, allocation: AllocationId, *, tty: bool, stdin: bool, rows: int, columns: int
) -> AbstractAsyncContextManager[ExecChannel]:
    """Open the streams of a run that waits for its client. An empty first chunk announces that it has started."""
    query = (("tty", tty or None), ("stdin", stdin or None), ("rows", rows), ("columns", columns))
    target = target_of(f"/v1/allocations/{quote(allocation, safe='')}/attach", query)
    return client._open_channel(target)  # noqa: SLF001 - internal to this package
