"""Reading the configuration of `docker login`."""

import pytest

from orca.client.docker_credentials import docker_credentials
from orca.errors import NotAvailableError


async def test_login_is_read_and_a_broken_file_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    assert await docker_credentials("r.example") is None
    (tmp_path / "config.json").write_text('{"auths": {"https://r.example/v1/": {"auth": "dTpw"}}}')
    assert (await docker_credentials("r.example")).password == "p"
    assert await docker_credentials("other.example") is None
    (tmp_path / "config.json").write_text('{"auths": {},}')
    with pytest.raises(NotAvailableError, match=r"config\.json: .*line 1"):
        await docker_credentials("r.example")
