"""Uploads to the media library."""

import xmlrpc.client
from urllib.parse import urlsplit

import requests

from tests.system.apps.probe import BaseProbe

USER = "editor"
PASSWORD = "a-long-test-phrase"


class Probe(BaseProbe):
    def connect(self):
        self.api = xmlrpc.client.ServerProxy(f"{self.url}/xmlrpc.php")
        self.session = requests.Session()

    def set_up(self):
        form = {
            "weblog_title": "Blog",
            "user_name": USER,
            "admin_email": "editor@example.com",
            "admin_password": PASSWORD,
            "admin_password2": PASSWORD,
        }
        page = self.session.post(f"{self.url}/wp-admin/install.php?step=2", data=form)
        assert "Success!" in page.text, page.text

    def write(self, key):
        file = {"name": f"{key}.txt", "type": "text/plain", "bits": key.encode()}
        upload = self.api.wp.uploadFile(1, USER, PASSWORD, file)
        # If MariaDB rejects the row, WordPress responds with an empty ID.
        assert int(upload["attachment_id"]) > 0

    def read(self, key):
        response = self.session.get(self.url, params={"rest_route": "/wp/v2/media", "search": key})
        response.raise_for_status()
        uploads = response.json()
        if not uploads:
            return None

        # The link has the address at which WordPress was installed, and that host may be down.
        file = self.session.get(self.url + urlsplit(uploads[0]["source_url"]).path)
        if file.status_code == 404:
            return None
        file.raise_for_status()
        return file.text
