"""`python -m tests.process.daemon.without_layers ARGS`: Orca that cannot reach containers' layers, as without root."""

from unittest import mock

from orca.cli.main import main

PROGRAM = ("tests.process.daemon.without_layers",)

if __name__ == "__main__":
    with mock.patch("node.runtime.docker.runtime.find_layer", mock.AsyncMock(return_value=None)):
        main()
