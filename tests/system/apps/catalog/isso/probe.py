"""Comments, on one page for each client."""

import requests

from tests.system.apps.probe import BaseProbe


def page_of(key):
    """Return the page for a key. The keys of one client differ only in their last digits."""
    return f"/{key.rstrip('0123456789')}"


class Probe(BaseProbe):
    def connect(self):
        self.session = requests.Session()

    def set_up(self):
        self.session.get(f"{self.url}/info").raise_for_status()

    def write(self, key):
        response = self.session.post(
            f"{self.url}/new", params={"uri": page_of(key)}, json={"text": key, "title": "Post"}
        )
        response.raise_for_status()
        # Isso sets a cookie for each comment, and thousands of them would not fit into a request.
        self.session.cookies.clear()

    def read(self, key):
        """Comments have no lookup by content, so this reads the first of the page."""
        return self._comments(page_of(key), limit=1)[0]

    def stored(self, keys):
        contents = set()
        for page in {page_of(key) for key in keys}:
            contents.update(self._comments(page))
        return [key for key in keys if key in contents]

    def _comments(self, page, **options):
        response = self.session.get(self.url, params={"uri": page, "plain": 1, **options})
        response.raise_for_status()
        return [comment["text"] for comment in response.json()["replies"]]
