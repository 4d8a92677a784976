"""Samples that arrive by remote write, each in a series of its own."""

import time

import requests
from prometheus_remote_writer import RemoteWriter

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.writer = RemoteWriter(url=f"{self.url}/api/v1/write")
        self.session = requests.Session()

    def set_up(self):
        self.session.get(f"{self.url}/-/ready").raise_for_status()

    def write(self, key):
        self.write_batch([key])

    def write_batch(self, keys):
        now_ms = int(time.time() * 1000)
        series = []
        for key in keys:
            series.append({"metric": {"__name__": "orders", "key": key}, "values": [1], "timestamps": [now_ms]})
        self.writer.send(series)

    def read(self, key):
        query = f'last_over_time(orders{{key="{key}"}}[1d])'
        response = self.session.get(f"{self.url}/api/v1/query", params={"query": query})
        response.raise_for_status()
        series = response.json()["data"]["result"]
        return series[0]["metric"]["key"] if series else None
