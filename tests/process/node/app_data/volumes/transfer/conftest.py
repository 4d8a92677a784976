import shutil

import pytest


@pytest.fixture
def source(tmp_path):
    if not shutil.which("rsync"):
        pytest.skip("needs rsync")
    directory = tmp_path / "a %HOME% /shop/data"
    directory.mkdir(parents=True)
    return directory
