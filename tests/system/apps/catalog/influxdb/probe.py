"""Points of one measurement, each with a tag of its own."""

import influxdb

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.client = influxdb.InfluxDBClient(self.host, self.port, database="sensors")

    def set_up(self):
        self.client.create_database("sensors")

    def write(self, key):
        self.write_batch([key])

    def write_batch(self, keys):
        points = [{"measurement": "readings", "tags": {"sensor": key}, "fields": {"text": key}} for key in keys]
        self.client.write_points(points)

    def read(self, key):
        points = list(self.client.query(f"select text from readings where sensor = '{key}'").get_points())
        return points[0]["text"] if points else None
