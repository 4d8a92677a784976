"""The machine's Debian mirror, from which the tests build images and take newer programs."""

import shutil
import subprocess


def apt_mirror():
    """Return the URL of the mirror that apt uses; empty if there is none."""
    if not shutil.which("apt-get"):
        return ""
    command = ("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    mirrors = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    return next((mirror for mirror in mirrors if mirror.startswith("http")), "")
