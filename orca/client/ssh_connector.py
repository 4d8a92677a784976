"""SSH for the client's trio connections."""

import trio

from orca.client import ssh_tunnel
from orca.client.ssh import SshDestination
from orca.http import Connect


def ssh_connector(destination: SshDestination, socket_path: str) -> Connect:
    """Return a connector for the Unix socket at `socket_path` on `destination`."""

    async def connect() -> trio.abc.Stream:
        connection = await trio.to_thread.run_sync(ssh_tunnel.connect, destination, socket_path, abandon_on_cancel=True)
        return trio.SocketStream(trio.socket.from_stdlib_socket(connection))

    return connect
