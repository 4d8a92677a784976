"""Build steps that record the commit in wheels and source archives. Only setuptools loads this file."""

import runpy
from pathlib import Path

from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist


class BuildPy(build_py):
    """Adds the commit to a wheel."""

    def run(self) -> None:
        """Copy the packages. An editable installation reads the commit from its checkout instead."""
        super().run()
        if not self.editable_mode:
            _record_commit(self.build_lib)


class Sdist(sdist):
    """Adds the commit to a source archive."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Collect the archive's files."""
        super().make_release_tree(base_dir, files)
        _record_commit(base_dir)


def _record_commit(target: str) -> None:
    module = runpy.run_path(str(Path(__file__).with_name("build_commit.py")))
    Path(target, module["COMMIT_FILE"]).write_text(module["commit"]() + "\n")
