"""The variants of container engine that serve the Docker API."""

import msgspec


class ContainerEngine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's engine. The default is Docker running as root, the only one that the cluster network supports."""

    is_podman: bool = False
    is_rootless: bool = False

    @property
    def name(self) -> str:
        """The name for messages, such as `rootless Docker`."""
        return f"{'rootless ' if self.is_rootless else ''}{'Podman' if self.is_podman else 'Docker'}"

    @property
    def network_problem(self) -> str:
        """The reason why Orca's iptables rules do not apply to this engine's containers; empty if they do."""
        if self.is_rootless:
            return f"{self.name} keeps its bridges in a network namespace that Orca cannot reach"
        return "Podman's bridges bypass Orca's iptables rules" if self.is_podman else ""
