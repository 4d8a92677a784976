"""Real SSH servers on loopback addresses, and an `ssh` that is configured for them."""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

from tests.support.ports import free_port
from tests.support.waiting import until

SSHD = "/usr/sbin/sshd"


class SshHosts(contextlib.ExitStack):
    """Put `directory` first on the PATH to use the hosts."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.port = directory, free_port()
        self.servers = {}
        self._key = directory / "key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self._key], check=True)
        (directory / "known_hosts").write_text(f"* {(directory / 'key.pub').read_text()}")
        (directory / "config").write_text(
            f"Port {self.port}\nIdentityFile {self._key}\nIdentityAgent none\nStrictHostKeyChecking yes\n"
            f"UserKnownHostsFile {directory}/known_hosts\nKexAlgorithms curve25519-sha256\n"
        )
        (directory / "ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {directory}/config "$@"\n')
        (directory / "ssh").chmod(0o755)

    def start(self, host, working_directory):
        """Serve `host`. Its commands run in `working_directory`, after a greeting such as login scripts print."""
        if os.geteuid() == 0:
            Path("/run/sshd").mkdir(exist_ok=True)
        config, log = self.directory / f"{host}.conf", self.directory / f"{host}.log"
        config.write_text(
            f"ListenAddress {host}:{self.port}\nHostKey {self._key}\nAuthorizedKeysFile {self._key}.pub\n"
            "StrictModes no\nPidFile none\nDisableForwarding yes\nAuthenticationMethods publickey\n"
            f'ForceCommand printf welcome && cd {working_directory} && eval "$SSH_ORIGINAL_COMMAND"\n'
        )
        log.touch()
        server = self.servers[host] = self.enter_context(subprocess.Popen([SSHD, "-D", "-f", config, "-E", log]))
        self.callback(server.kill)
        until(lambda: "Server listening" in log.read_text(), f"sshd listens on {host}")

    def logins(self):
        return sum(log.read_text().count("Accepted publickey") for log in self.directory.glob("*.log"))
