"""`python -m tests.javascript`: check the format of the JavaScript and lint it. `--write` fixes what it can."""

import subprocess
import sys

from tests.support.build_cache import npm_installation
from tests.support.paths import ROOT

PACKAGES = ("@biomejs/biome@2.6.13",)


def main(arguments):
    biome = npm_installation("biome", PACKAGES) / "node_modules/.bin/biome"
    return subprocess.run([biome, "check", "--error-on-warnings", *arguments], cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
