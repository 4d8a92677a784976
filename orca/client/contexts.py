"""Saved clusters: an address with its token and CA, under a name. Does not import trio."""

import fcntl
import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from orca.errors import UNREADABLE, InvalidRequestError, NotFoundError
from orca.host.atomic_files import replace_file
from orca.text import decode_text

DEFAULT_CONTEXT: Final = "default"
"""The built-in context, which finds the local node."""


class SavedNode(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node of a context. Its ID and name are empty until it has been contacted."""

    address: str
    id: str = ""
    name: str = ""


class SavedContext(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node address, the API token for it, and the path of its cluster's CA certificate.

    `node` is the first address that the user gave, and never changes. `cluster` is the ID that every node must report,
    and `nodes` are the cluster's nodes in the order in which to try them.
    """

    node: str
    token: str = ""
    ca_file: str = ""
    cluster: str = ""
    nodes: tuple[SavedNode, ...] = ()

    @property
    def candidates(self) -> tuple[SavedNode, ...]:
        """The nodes to try, also for a context that has not been used yet."""
        return self.nodes or (SavedNode(address=self.node),)


class Contexts(msgspec.Struct, kw_only=True):
    """The content of `contexts.json`."""

    contexts: dict[str, SavedContext]
    current: str = DEFAULT_CONTEXT

    def find(self, name: str) -> SavedContext | None:
        """Return the context `name`, or None for the built-in one. Raises NotFoundError."""
        if name != DEFAULT_CONTEXT and name not in self.contexts:
            known = ", ".join((DEFAULT_CONTEXT, *sorted(self.contexts)))
            raise NotFoundError(f"no such context {name!r}", hint=f"known contexts: {known}; see orca context --help")
        return self.contexts.get(name)


class ContextStore:
    """The contexts in `$XDG_CONFIG_HOME/orca`. Methods raise InvalidRequestError if the files are unusable."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        config = environ.get("XDG_CONFIG_HOME") or f"{environ.get('HOME') or os.path.expanduser('~')}/.config"  # noqa: PTH111 - never raises
        self.path = Path(config).absolute() / "orca" / "contexts.json"

    def load(self) -> Contexts:
        """Return the saved contexts; none if this user cannot see the file."""
        if not os.path.exists(self.path):  # noqa: PTH110 - also false in another user's home directory
            return Contexts(contexts={})
        try:
            return msgspec.json.decode(decode_text(self.path.read_bytes(), self.path.name), type=Contexts)
        except (OSError, InvalidRequestError, *UNREADABLE) as error:
            raise InvalidRequestError(
                f"cannot read the contexts in {self.path}: {error}",
                hint="repair or delete the file, or bypass it with --node",
            ) from error

    def change(self, edit: Callable[[Contexts], None]) -> None:
        """Apply `edit` and save the result atomically, readable only by the owner. Concurrent changes take turns."""
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with self.path.with_suffix(".lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                saved = self.load()
                edit(saved)
                content = msgspec.json.format(msgspec.json.encode(saved)) + b"\n"
                replace_file(self.path, content, is_synced=True, mode=0o600)
        except OSError as error:
            raise InvalidRequestError(f"cannot write {self.path}: {error.strerror or error}") from error

    def remember_node(self, context: str, node: SavedNode) -> None:
        """Add `node` to `context`, if that is a saved one, in place of any entry with its address or ID."""
        self._change_nodes(context, lambda one: one.address == node.address or one.id == node.id != "", (node,))

    def _change_nodes(self, context: str, drops: Callable[[SavedNode], bool], added: tuple[SavedNode, ...]) -> None:
        def edit(saved: Contexts) -> None:
            if (found := saved.contexts.get(context)) is not None:
                kept = (one for one in found.candidates if not drops(one))
                saved.contexts[context] = msgspec.structs.replace(found, nodes=(*kept, *added))

        if context:
            self.change(edit)

    def keep_ca(self, ca_file: str) -> str:
        """Copy a CA certificate next to the contexts and return the copy's path. Call it within `change`."""
        import hashlib

        content = Path(ca_file).read_bytes()
        path = self.path.with_name(f"ca-{hashlib.sha256(content).hexdigest()[:16]}.pem")
        replace_file(path, content, is_synced=True, mode=0o600)
        return str(path)


def check_context_name(name: str) -> None:
    """Raise InvalidRequestError unless a context can be saved as `name`."""
    if name == DEFAULT_CONTEXT or not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", name):
        raise InvalidRequestError(
            f"invalid context name {name!r}", hint="use letters, digits, '_', '.' and '-'; `default` is reserved"
        )


def select_context(environ: Mapping[str, str], name: str | None, node: str | None) -> tuple[str, SavedContext | None]:
    """Return the context that a command uses, given its `--context` and `--node`.

    The first of these decides: a flag, $ORCA_NODE, $ORCA_CONTEXT, $ORCA_DATA_DIR, the current context. A saved token is
    therefore never sent to an address that was given in another way.
    """
    if name and node:
        raise InvalidRequestError("--context and --node are mutually exclusive")
    if not name and not node and not environ.get("ORCA_NODE"):
        name = environ.get("ORCA_CONTEXT")
        if not name and not environ.get("ORCA_DATA_DIR"):
            name = ContextStore(environ).load().current
    if not name or name == DEFAULT_CONTEXT:
        return DEFAULT_CONTEXT, None
    return name, ContextStore(environ).load().find(name)
