"""Files that are committed through the API, and checked in a clone."""

import base64
import subprocess
import tempfile
from pathlib import Path

import requests

from tests.system.apps.probe import BaseProbe

LOGIN = ("editor", "a-long-test-phrase")
REPOSITORY = "editor/notes"


class Probe(BaseProbe):
    def connect(self):
        self.api = f"{self.url}/api/v1"
        self.session = requests.Session()
        self.session.headers["authorization"] = f"token {self.account}"

    def set_up(self):
        repository = {"name": "notes", "auto_init": True}
        requests.post(f"{self.api}/user/repos", json=repository, auth=LOGIN).raise_for_status()

        token = {"name": "probe", "scopes": ["write:repository"]}
        response = requests.post(f"{self.api}/users/editor/tokens", json=token, auth=LOGIN)
        response.raise_for_status()
        return response.json()["sha1"]

    def write(self, key):
        self.write_batch([key])

    def write_batch(self, keys):
        files = []
        for key in keys:
            content = base64.b64encode(key.encode()).decode()
            files.append({"operation": "create", "path": key, "content": content})
        self.session.post(f"{self.api}/repos/{REPOSITORY}/contents", json={"files": files}).raise_for_status()

    def read(self, key):
        response = self.session.get(f"{self.api}/repos/{REPOSITORY}/raw/{key}")
        if response.status_code == 404:
            return None
        response.raise_for_status()
        return response.text

    def stored(self, keys):
        with tempfile.TemporaryDirectory() as clone:
            subprocess.run(["git", "clone", "--quiet", f"{self.url}/{REPOSITORY}.git", clone], check=True)
            contents = {file.read_text() for file in Path(clone).iterdir() if file.is_file()}
        return [key for key in keys if key in contents]
