import shutil

import pytest

from tests.system.systemd_host import why_no_systemd_host
from tests.system.witness.layout import fresh_layout


@pytest.fixture(scope="module")
def layout():
    if why_no_systemd_host() or not shutil.which("sshd"):
        pytest.skip(why_no_systemd_host() or "needs sshd")
    with fresh_layout() as made:
        yield made


@pytest.fixture(scope="module")
def cluster(layout):
    return layout.cluster
