"""`orca init --restore`: restore the state on the first host, then follow the cluster as it restores the rest."""

import time
from dataclasses import dataclass, field
from typing import Final

from orca.backups.recovery_key import repository_access
from orca.cli.arguments.recovery_key_input import KEY_ENV, read_recovery_key
from orca.cli.confirmation import agrees, can_ask
from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import ask_node
from orca.cli.servers.remote import daemon, enrollment
from orca.errors import ConflictError, NotAvailableError
from orca.messages.times import format_time
from orca.model.backups.drill import TAKE_OVER, TAKE_OVER_HINT, take_over_question
from orca.model.backups.repository import RepositoryReply

_POLL_S: Final = 1.0


@dataclass(frozen=True)
class ClusterRestore:
    """`secrets` is the environment of the one command that needs the recovery key. No host stores it."""

    url: str
    at: str
    secrets: dict[str, str] = field(repr=False)
    is_drill: bool = False
    takes_over: bool = False
    restic_options: tuple[str, ...] = ()

    @classmethod
    def read(
        cls,
        console: Console,
        url: str,
        at: str,
        key_file: str | None,
        *,
        restic_options: tuple[str, ...],
        is_drill: bool,
        takes_over: bool,
    ) -> ClusterRestore:
        """Collect the key and the credentials before any host changes. Raises InvalidRequestError."""
        key = read_recovery_key(console, key_file)
        access = repository_access(url, key, console.environ, restic_options)
        return cls(access.url, at, access.credentials | {KEY_ENV: key}, is_drill, takes_over, access.options or ())

    @property
    def source(self) -> list[str]:
        """What the first host records, to recognize a repetition of this restore."""
        return [self.url, self.at, *["--drill"] * self.is_drill]

    def restore_state(
        self, console: Console, host: Connection, node: tuple[str, str, str, str], hosts: list[str]
    ) -> None:
        """Restore the state on the first host. Ask if it finds the original alive; `--yes` is no response to that."""

        def attempt(*flags: str) -> str:
            options = [f"--option={option}" for option in self.restic_options]
            return host.call(enrollment.restore_state, *node, hosts, self.source, self.secrets, [*options, *flags])

        try:
            warnings = attempt(*[TAKE_OVER] * self.takes_over)
        except HostStepError as error:
            if error.hint != TAKE_OVER_HINT:
                raise
            if not (can_ask(console) and agrees(console, take_over_question(error.message.partition("; ")[0]))):
                raise ConflictError(error.message, hint=error.hint) from error
            warnings = attempt(TAKE_OVER)
        for warning in warnings.splitlines():
            console.warning(clean(warning))

    def check_continues(self, running: Connection) -> None:
        """Raise ConflictError unless the host's node comes from this same restore."""
        if running.call(daemon.read_setup).get("restored_from") != self.source:
            raise ConflictError(
                f"{running.label} already runs a cluster that is not {'a drill ' * self.is_drill}from this backup",
                hint="--restore needs blank hosts",
            )

    def wait(self, console: Console, host: Connection) -> None:
        """Return once all data is back. Raises NotAvailableError if some could not be restored."""
        shown = ""
        while (view := ask_node(host, "/v1/backups/repository", RepositoryReply).repository) and view.restore:
            if view.restore.nodes_missing:
                raise NotAvailableError(
                    f"the restore waits for {view.restore.nodes_missing} more of the hosts that it began with",
                    hint="name them too, or add others with `orca nodes add`",
                )
            if view.restore.is_retrying and all(view.restore.pending.values()):
                raise NotAvailableError(
                    "the cluster runs, but lacks "
                    + "; ".join(f"{name}: {why}" for name, why in view.restore.pending.items()),
                    hint="it keeps trying, and `orca backup ls` shows the progress",
                )
            if (name := next((one for one, why in view.restore.pending.items() if not why), shown)) != shown:
                console.note(f"restoring {clean(shown := name)}")
            time.sleep(_POLL_S)
        if view is not None and view.made_at_ms is not None:
            for volume, at_ms in view.older.items():
                console.note(f"warning: the data of {clean(volume)} is from {format_time(at_ms)}", "yellow")
            console.note(f"all data is restored, from the backup of {format_time(view.made_at_ms)}")
