"""Names that the remote helper, the node and the git hook share."""

from typing import Final

BRANCHES: Final = ("main", "master")
"""A push deploys the first of these that it has."""
OBJECT_FORMAT_HEADER: Final = "orca-object-format"
"""`sha256` for a repository of that format. Git tells a server only after the server has had to name its own."""
