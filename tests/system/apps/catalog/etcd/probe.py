"""Keys, through etcd's JSON gateway."""

import base64

import etcd3gw

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.client = etcd3gw.client(self.host, self.port, api_path="/v3/")

    def set_up(self):
        self.client.status()

    def write(self, key):
        assert self.client.put(key, key)

    def write_batch(self, keys):
        puts = []
        for key in keys:
            encoded = base64.b64encode(key.encode()).decode()
            puts.append({"request_put": {"key": encoded, "value": encoded}})
        assert self.client.transaction({"success": puts})["succeeded"]

    def read(self, key):
        values = self.client.get(key)
        return values[0].decode() if values else None
