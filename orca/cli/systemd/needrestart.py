"""Exempt a node's unit from needrestart, as needrestart itself exempts Docker.

After an unattended upgrade of a library, Ubuntu restarts every service that has loaded it. That would close the node's
ingress, and could do so on several hosts at once.
"""

import re
from pathlib import Path


def exemption_path(unit: str) -> Path:
    """Return the file that exempts `unit`, which is a name such as `orca.service`."""
    return Path("/etc/needrestart/conf.d", f"{unit}.conf")


def exemption_text(unit: str) -> str:
    """Return the content of that file, which is Perl."""
    pattern = re.sub(r"\W", r"\\\g<0>", unit)
    return (
        f"# Written by Orca. `systemctl reload {unit}` loads updated libraries and keeps the ingress up.\n"
        f"$nrconf{{override_rc}}->{{qr(^{pattern}$)}} = 0;\n"
    )
