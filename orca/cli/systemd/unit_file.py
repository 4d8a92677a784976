"""Render a node's unit file and read it back. No I/O."""

import re
import shlex
from typing import Final

import msgspec

from orca.cli.systemd.restart_policy import NO_RESTART_CODES
from orca.errors import InvalidRequestError

_MARKER: Final = "# Written by `orca system install`."
_UP: Final = ("-m", "orca", "up")
_PLAIN: Final = re.compile(r"[A-Za-z0-9_/.,:=@+-]+")
_TEMPLATE: Final = """\
{marker} Installing again replaces this file;
# add your own settings with `systemctl {scope}edit {name}`.

[Unit]
Description=Orca node
{dependencies}RequiresMountsFor={data_dir}
StartLimitIntervalSec=0

[Service]
Type=notify
{environment}WorkingDirectory=/
# The colon turns off the expansion of variables.
ExecStart={start}
ExecReload={reload}
SyslogIdentifier={name}
TimeoutStartSec=300
Restart=on-failure
RestartSec=2
# Invalid configuration, a conflict, no longer a member, unusable data.
RestartPreventExitStatus={no_restart}
# The fallback DNS server, the singleton watchdog and wireguard-go serve the
# containers, which keep running while the daemon is down.
KillMode=process
# Keep the daemon if the kernel kills a child, such as the language model.
OOMPolicy=continue
{protection}LimitNOFILE=524288
TasksMax=infinity

[Install]
WantedBy={target}
"""
_MEMORY_MIN: Final = "MemoryMin=256M"
"""Memory that the kernel does not reclaim. Without its code in memory, a node misses its heartbeats."""
_PROTECTION: Final = f"""\
# Outlive an app that takes all memory. The daemon resets its workers' scores.
OOMScoreAdjust=-900
{_MEMORY_MIN}
"""
_STOPS_BEFORE: Final = (
    "# At a shutdown, the node needs these to hand over its roles.\n"
    "After=network.target nss-lookup.target docker.service snap.docker.dockerd.service\n"
)
DROP_IN_NAME: Final = "10-orca.conf"
"""Sorts before the files of `systemctl edit` and `systemctl set-property`, which therefore win."""
SYSTEM_UNIT_DROP_IN: Final = f"# Written by `orca upgrade`.\n[Unit]\n{_STOPS_BEFORE}\n[Service]\n{_PROTECTION}"
"""Gives a unit that the user wrote the order and the protection of Orca's own."""
SYSTEM_SLICE_DROP_IN: Final = (
    f"# Written by Orca. The kernel protects no more of a unit's memory than of its slice's.\n[Slice]\n{_MEMORY_MIN}\n"
)


class Unit(msgspec.Struct, frozen=True, kw_only=True):
    """A node's unit. `name` has no `.service` suffix, `arguments` follow `orca up`, and all paths are absolute."""

    name: str
    is_user: bool
    python: str
    data_dir: str
    arguments: tuple[str, ...]
    environment: dict[str, str]
    uses_docker: bool


class UnitSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `orca up` and the environment in an installed unit file."""

    arguments: tuple[str, ...]
    environment: dict[str, str]


def render_unit(unit: Unit) -> str:
    """Return the text of the unit file. Raises InvalidRequestError for a value that systemd cannot accept."""
    if set(unit.python) & set("\"'\\"):
        raise InvalidRequestError(
            f"systemd cannot run {unit.python}: the path contains a quote or a backslash",
            hint="install Orca in another directory",
        )
    # A user's manager has no network-online.target, and its docker.service is the rootless engine.
    needs = [*(() if unit.is_user else ("network-online.target",)), *(("docker.service",) if unit.uses_docker else ())]
    # Wants, not Requires: the node must keep running while Docker restarts.
    dependencies = [f"{key}={' '.join(needs)}" for key in ("After", *(() if unit.is_user else ("Wants",)))]
    environment = [
        *(() if unit.is_user else ("User=root",)),  # sets $HOME, below which Docker's plugins are found
        *(f"Environment={_quote(f'{name}={value}')}" for name, value in sorted(unit.environment.items())),
    ]
    return _TEMPLATE.format(
        marker=_MARKER,
        scope="--user " if unit.is_user else "",
        name=unit.name,
        dependencies="".join(f"{line}\n" for line in dependencies) + ("" if unit.is_user else _STOPS_BEFORE),
        protection="" if unit.is_user else _PROTECTION,
        data_dir=_quote(unit.data_dir),
        environment="".join(f"{line}\n" for line in environment),
        start=" ".join(map(_quote, (f":{unit.python}", *_UP, *unit.arguments))),
        reload=" ".join(map(_quote, (f":{unit.python}", "-m", "orca.cli.systemd.reload"))),
        no_restart=" ".join(map(str, NO_RESTART_CODES)),
        target="default.target" if unit.is_user else "multi-user.target",
    )


def _quote(word: str) -> str:
    """Quote `word` as in systemd.syntax(7), and escape specifiers."""
    if not word.isprintable():
        raise InvalidRequestError(f"cannot write {word!r} to a unit file: it contains an unprintable character")
    if _PLAIN.fullmatch(word):
        return word
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%") + '"'


def parse_unit(text: str) -> UnitSettings | None:
    """Return the settings in a file from `render_unit`, even after an edit; None for any other file."""
    lines = [line.strip() for line in text.splitlines()]
    if not any(line.startswith(_MARKER) for line in lines):
        return None
    joined = "\n".join(line for line in lines if not line.startswith(("#", ";"))).replace("\\\n", " ")
    words: dict[str, list[str]] = {"ExecStart": [], "Environment": []}
    for key, _, value in (line.partition("=") for line in joined.splitlines()):
        if key.strip() in words:
            try:
                words[key.strip()] += shlex.split(value.replace("%%", "%"))
            except ValueError:
                return None
    if tuple(words["ExecStart"][1:4]) != _UP:
        return None
    pairs = (word.partition("=") for word in words["Environment"])
    return UnitSettings(arguments=tuple(words["ExecStart"][4:]), environment={name: value for name, _, value in pairs})
