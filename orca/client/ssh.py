"""SSH destinations, and command lines for the system's `ssh`. No I/O."""

import re
from collections.abc import Sequence
from contextvars import ContextVar
from typing import Final

import msgspec

from orca.errors import InvalidRequestError

DEFAULT_SOCKET: Final = "/var/lib/orca/api.sock"
DEFAULT_PORT: Final = 6880
"""The socket and API port of a host's node, if an address has no path."""
MAY_PROMPT: Final = ContextVar("may_prompt", default=False)
"""Whether a tunnel's `ssh` may ask the user. Commands set it; tab completion and background threads do not."""

# No part starts with a dash or has a shell character: ssh expands the user and host in a ProxyCommand.
_DESTINATION: Final = (
    r"(?:(?P<user>\w[\w.@+-]*)@)?"
    r"(?:(?P<name>\w[\w.-]*)|\[(?P<ipv6>[0-9A-Fa-f]*:[0-9A-Fa-f:.]+)\])"
    r"(?::(?P<port>\d{1,5}))?"
)
_OPTIONS: Final = (
    "ServerAliveInterval=4",
    "ServerAliveCountMax=3",
    # The user's settings for interactive logins would break a command.
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
)


class SshDestination(msgspec.Struct, frozen=True):
    """A host or an alias from the SSH configuration, which also supplies an empty `user` or a `port` of 0."""

    host: str
    user: str = ""
    port: int = 0

    @property
    def url(self) -> str:
        """The destination as a node address."""
        return f"ssh://{self}"

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return (f"{self.user}@" if self.user else "") + host + (f":{self.port}" if self.port else "")


def parse_destination(text: str) -> SshDestination:
    """Parse `[ssh://][USER@]HOST[:PORT]`. Raises InvalidRequestError."""
    found = re.fullmatch(_DESTINATION, text.removeprefix("ssh://"), re.ASCII)
    if found is None or not 0 < int(found["port"] or 22) <= 65_535:
        raise InvalidRequestError(
            f"invalid SSH destination {text!r}",
            hint="use [USER@]HOST[:PORT], with an IPv6 address in brackets; put other settings in ~/.ssh/config",
        )
    return SshDestination(found["name"] or found["ipv6"], found["user"] or "", int(found["port"] or 0))


def ssh_argv(
    destination: SshDestination, command: str, *, options: Sequence[str] = (), connect_timeout_s: float = 10
) -> list[str]:
    """Return the command line that runs `command` in the remote shell. `options` (`Key=value`) override defaults."""
    argv = ["ssh", "-T"]
    for option in (*options, f"ConnectTimeout={max(1, round(connect_timeout_s))}", *_OPTIONS):
        argv += ["-o", option]
    if destination.user:
        argv += ["-l", destination.user]
    if destination.port:
        argv += ["-p", str(destination.port)]
    return [*argv, "--", destination.host, command]
