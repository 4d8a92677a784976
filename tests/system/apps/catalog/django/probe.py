"""Uploaded documents."""

import requests

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.session = requests.Session()

    def set_up(self):
        self.session.get(self.url).raise_for_status()

    def write(self, key):
        self.session.post(f"{self.url}/documents/{key}", data=key).raise_for_status()

    def read(self, key):
        response = self.session.get(f"{self.url}/downloads/{key}")
        if response.status_code == 404:
            return None
        response.raise_for_status()
        return response.text
