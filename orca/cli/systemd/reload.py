"""A unit's `ExecReload=`: `python -m orca.cli.systemd.reload`, for the daemon in $MAINPID.

A bare signal would stop a node whose configuration has become invalid, and would let `systemctl reload` return before
the new daemon is ready. Installed units name this module, so its path must stay as it is.
"""

import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from orca.cli.arguments.node_options import node_config, parse_node_arguments
from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import report_error
from orca.cli.systemd.unit_status import ask_node
from orca.client.node_discovery import default_data_dir
from orca.errors import NotAvailableError, OrcaError

_POLL_S: Final = 0.1
_RESPONSE_S: Final = 2.0


def reload_daemon(daemon: psutil.Process) -> None:
    """Validate the daemon's configuration, reload it and wait for its successor; systemd limits the wait."""
    values = parse_node_arguments(daemon.cmdline())
    config = node_config(values["config_file"], values)
    data_dir = Path(config.data_dir) if config.data_dir else default_data_dir(os.environ)
    started_at_ms = ask_node(data_dir).started_at_ms
    daemon.send_signal(signal.SIGUSR2)
    while daemon.is_running():
        time.sleep(_POLL_S)
        with suppress(OrcaError):  # the API is closed between the two daemons
            if ask_node(data_dir, _RESPONSE_S).started_at_ms != started_at_ms:
                return
    raise NotAvailableError("the node exited during the reload")


if __name__ == "__main__":
    try:
        reload_daemon(psutil.Process(int(os.environ["MAINPID"])))
    except OrcaError as error:
        sys.exit(report_error(error, Console()))
