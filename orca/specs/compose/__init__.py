"""Read Compose files. The Compose Specification and the behavior of Docker Compose are the reference.

`project` reads the top level, `service` one service, and the other modules one topic each.
"""

from typing import TYPE_CHECKING

from orca import compat

if not TYPE_CHECKING:
    __getattr__ = compat.renamed(__name__)
