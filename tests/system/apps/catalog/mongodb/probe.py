"""Documents in one collection."""

import pymongo

from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        options = "?journal=true" if self.has_setting else ""
        self.client = pymongo.MongoClient(f"mongodb://{self.host}:{self.port}/{options}")
        self.orders = self.client.shop.orders

    def set_up(self):
        self.client.shop.create_collection("orders")

    def write(self, key):
        self.orders.insert_one({"_id": key, "text": key})

    def write_batch(self, keys):
        self.orders.insert_many([{"_id": key, "text": key} for key in keys])

    def read(self, key):
        document = self.orders.find_one({"_id": key})
        return document["text"] if document else None
