"""Comments, each on a page of its own."""

import requests

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.session = requests.Session()

    def set_up(self):
        self.session.get(f"{self.url}/info").raise_for_status()

    def write(self, key):
        response = self.session.post(f"{self.url}/new", params={"uri": f"/{key}"}, json={"text": key, "title": "Post"})
        response.raise_for_status()
        # Isso sets a cookie for each comment, and thousands of them would not fit into a request.
        self.session.cookies.clear()

    def read(self, key):
        response = self.session.get(self.url, params={"uri": f"/{key}", "plain": 1})
        response.raise_for_status()
        comments = response.json()["replies"]
        return comments[0]["text"] if comments else None
