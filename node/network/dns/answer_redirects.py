"""Keep a replica's address valid for the container that got it as the address of a service.

The container may connect to that address, and never resolve the name again. So a rule in its own network namespace
redirects the address to the service address, where the host's rules treat it as any other call. The rule ends with the
container, as its cache does.
"""

from collections.abc import Collection, Mapping

import structlog
import trio

from node.network.host_commands import run_command
from orca.errors import RuntimeUnavailableError

_log = structlog.get_logger("orca.names")


class AnswerRedirects:
    """The rules in each container's namespace. `targets` always maps an address to where it should lead.

    An address that leads to itself was given as that of one replica. It stays so, or the container could no longer tell
    the replicas apart.
    """

    def __init__(self) -> None:
        self._targets: dict[str, dict[str, str]] = {}
        self._writing = trio.Lock()

    def are_in_force(self, namespace: str, targets: Mapping[str, str]) -> bool:
        """Return whether `write` has nothing to do."""
        return not self._changes(namespace, targets)

    async def write(self, namespace: str, targets: Mapping[str, str]) -> None:
        """Put `targets` in force. A failure is logged, and not tried again."""
        if self.are_in_force(namespace, targets):
            return
        async with self._writing:
            changes = self._changes(namespace, targets)
            known = self._targets.setdefault(namespace, {})
            if rules := _rules(known, changes):
                command = ["nsenter", f"--net={namespace}", "iptables-restore", "--wait", "--noflush"]
                try:
                    await run_command(command, "\n".join(("*nat", *rules, "COMMIT\n")))
                except RuntimeUnavailableError as error:
                    _log.warning("cannot redirect a replica's address to its service", reason=error.message)
            known.update(changes)

    def keep_only(self, namespaces: Collection[str]) -> None:
        """Forget the containers that have stopped."""
        self._targets = {namespace: known for namespace, known in self._targets.items() if namespace in namespaces}

    def _changes(self, namespace: str, targets: Mapping[str, str]) -> dict[str, str]:
        known = self._targets.get(namespace, {})
        return {address: target for address, target in targets.items() if known.get(address) not in {address, target}}


def _rules(known: Mapping[str, str], changes: Mapping[str, str]) -> list[str]:
    """A new rule goes first, and so replaces an earlier one for its address."""
    rules = []
    for address, target in changes.items():
        if target == address:
            if address in known:
                rules.append(f"-I OUTPUT -d {address} -j RETURN")
            continue
        rules.append(f"-I OUTPUT -d {address} -j DNAT --to-destination {target}")
        if target not in known.values():
            # The source address was chosen for the shared network, but the packet now takes the default route.
            rules.append(f"-I POSTROUTING -d {target} -m conntrack --ctstate DNAT -j MASQUERADE")
    return rules
