"""The WireGuard transport: the kernel module, else wireguard-go. `wg` configures both."""

import os
import shutil
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Final

import trio
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from consensus.state.records.nodes import TunnelEndpoint
from node.network.host_commands import CALL_S, run_command, succeeds
from node.network.tunnel.interface import Interface, Link
from node.network.tunnel.peer_planning import PeerPlan
from orca.errors import RuntimeUnavailableError
from orca.host.child_processes import last_line, run_program

_SOCKETS: Final = Path("/var/run/wireguard")
_EXIT_S: Final = 2.0


def load_private_key(path: Path) -> str:
    """Return the key in `path`, in base64. A missing or damaged file is replaced: peers learn the new key. Blocks."""
    try:
        text = path.read_text().strip()
        public_key(text)
    except FileNotFoundError, ValueError:
        text = b64encode(X25519PrivateKey.generate().private_bytes_raw()).decode()
        path.touch(mode=0o600)
        path.chmod(0o600)
        path.write_text(text + "\n")
    return text


def public_key(private_key: str) -> str:
    """Return the public half of a key; both are in base64. Raises ValueError."""
    return b64encode(
        X25519PrivateKey.from_private_bytes(b64decode(private_key)).public_key().public_bytes_raw()
    ).decode()


class WireGuard:
    """Runs `interface` as the endpoint `own`. Methods raise RuntimeUnavailableError."""

    OVERHEAD_BYTES: Final = 40
    """UDP, the message header and the authentication tag."""

    def __init__(self, interface: Interface, own: TunnelEndpoint, private_key: str) -> None:
        self._interface = interface
        self._own = own
        self._private_key = private_key
        # Not compared with the device: it follows a peer behind NAT to the address that its packets come from.
        self._endpoints: dict[str, TunnelEndpoint] = {}

    def can_adopt(self, link: Link) -> bool:
        """Return whether the existing interface can be kept."""
        return link.kind == "wireguard" or (link.kind == "tun" and _socket_of(self._interface).exists())

    async def create(self) -> None:
        """Create the interface."""
        name = self._interface.name
        if await succeeds(["ip", "link", "add", name, "type", "wireguard"]):
            return
        program = shutil.which("wireguard-go")
        if program is None:
            raise RuntimeUnavailableError(
                "the kernel has no WireGuard module and wireguard-go is not installed",
                hint="`modprobe wireguard`, or install wireguard-go",
            )
        try:
            # It forks, and the child's output goes to /dev/null unless the environment sets LOG_LEVEL.
            done = await run_program(
                [program, name],
                limit_s=CALL_S,
                stderr=subprocess.STDOUT,
                cwd="/",
                env={"PATH": os.defpath},
                start_new_session=True,
            )
        except OSError as error:
            reason = "it timed out" if isinstance(error, TimeoutError) else error
            raise RuntimeUnavailableError(f"cannot start wireguard-go: {reason}") from error
        if done.returncode:
            raise RuntimeUnavailableError(f"wireguard-go exited with code {done.returncode}: {last_line(done.stdout)}")

    async def configure(self, plan: PeerPlan) -> None:
        """Admit exactly the peers of `plan`. Unlike `wg syncconf`, this does not reopen wireguard-go's socket."""
        name = self._interface.name
        device, *rows = (line.split("\t") for line in (await run_command(["wg", "show", name, "dump"])).splitlines())
        present = {row[0]: set(row[3].split(",")) for row in rows}
        wanted = {peer.endpoint.public_key: peer for peer in plan.peers}
        changes: list[str] = []
        if device[1] != self._own.public_key:
            changes += ["private-key", "/dev/stdin"]
        if device[2] != str(self._own.port):
            changes += ["listen-port", str(self._own.port)]
        for key in sorted(present.keys() - wanted.keys()):
            changes += ["peer", key, "remove"]
        for key, peer in wanted.items():
            if key not in present or self._endpoints.get(key) != peer.endpoint:
                changes += ["peer", key, "endpoint", peer.udp_address]
            if present.get(key) != set(peer.subnets):
                changes += ["peer", key, "allowed-ips", ",".join(peer.subnets)]
        if changes:
            await run_command(["wg", "set", name, *changes], self._private_key)
        self._endpoints = {key: peer.endpoint for key, peer in wanted.items()}


async def wait_for_exit(interface: Interface) -> None:
    """Wait for the wireguard-go of a deleted interface, which would remove the socket of its successor as it exits."""
    with trio.move_on_after(_EXIT_S):
        while _socket_of(interface).exists():  # noqa: ASYNC110 - another process removes it
            await trio.sleep(0.02)


def _socket_of(interface: Interface) -> Path:
    return _SOCKETS / f"{interface.name}.sock"
