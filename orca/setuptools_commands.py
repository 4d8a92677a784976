"""Build steps that add the commit and the built manual to the package. Only setuptools loads this file."""

import os
import runpy
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

_ROOT = Path(__file__).parent.parent
_MANUAL_ARCHIVE = "node/api/dashboard/manual.zip"
_MANUAL_SETTINGS = (
    ".mkdocs/mkdocs.yml",
    ".mkdocs/hooks.py",
    ".mkdocs/theme/manual.css",
    ".mkdocs/theme/search/main.js",
)
_MANUAL_SUFFIXES = (".html", ".css", ".js", ".json", ".png", ".ico", ".woff2")
"""The theme also has its fonts in formats that no current browser loads."""


class BuildPy(build_py):
    """Adds the commit and the manual to a wheel."""

    def run(self) -> None:
        """Copy the packages. An editable installation reads the commit from its checkout instead."""
        if not self.editable_mode and Path(self.build_lib).resolve() != _ROOT.resolve():
            # Setuptools keeps what an earlier build in this clone left, so a wheel would get modules that are gone.
            for package in {name.partition(".")[0] for name in self.packages}:
                shutil.rmtree(Path(self.build_lib, package), ignore_errors=True)
        super().run()
        if self.editable_mode:
            _build_manual(_ROOT / _MANUAL_ARCHIVE)
        else:
            _record_commit(self.build_lib)
            _build_manual(Path(self.build_lib, _MANUAL_ARCHIVE))


class Sdist(sdist):
    """Adds the commit and the settings of the manual to a source archive."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Collect the archive's files."""
        super().make_release_tree(base_dir, [*files, *_MANUAL_SETTINGS])
        _record_commit(base_dir)


def _record_commit(target: str) -> None:
    module = runpy.run_path(str(Path(__file__).with_name("build_commit.py")))
    Path(target, module["COMMIT_FILE"]).write_text(module["commit"]() + "\n")


def _build_manual(target: Path) -> None:
    """Build the manual with MkDocs into one archive. It has no dates, because a release is named by its files' hash."""
    draft = target.with_name(f".{os.getpid()}-{target.name}")
    with tempfile.TemporaryDirectory(prefix="orca-manual-") as site:
        command = [sys.executable, "-m", "mkdocs", "build", "--quiet", "--no-strict", "--site-dir", site]
        command += ["--config-file", str(_ROOT / _MANUAL_SETTINGS[0])]
        subprocess.run(command, env=os.environ | {"SOURCE_DATE_EPOCH": "0"}, check=True)  # noqa: S603 - no shell

        with zipfile.ZipFile(draft, "w") as archive:
            for path in sorted(Path(site).rglob("*")):
                if path.suffix in _MANUAL_SUFFIXES:
                    entry = zipfile.ZipInfo(path.relative_to(site).as_posix())
                    archive.writestr(entry, path.read_bytes(), zipfile.ZIP_DEFLATED)
    draft.replace(target)
