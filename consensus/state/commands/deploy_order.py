"""The command that orders overlapping deploys."""

from consensus.state.commands.base import SystemCommand


class BeginDeploy(SystemCommand, frozen=True, kw_only=True, tag="begin_deploy"):
    """Mark the start of a deploy. It changes nothing; its log index is the deploy's ticket."""
