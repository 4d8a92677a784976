"""The section of the manual that `orca alerts` names for an alert."""

from orca.model._troubleshooting import troubleshooting_link

__all__ = ["troubleshooting_link"]
