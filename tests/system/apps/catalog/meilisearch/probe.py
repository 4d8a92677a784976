"""Documents in one index. Meilisearch acknowledges a document when it has queued the task that indexes it."""

import meilisearch
from meilisearch.errors import MeilisearchApiError

from tests.support.waiting import until
from tests.system.apps.probe import BaseProbe


class Probe(BaseProbe):
    def connect(self):
        self.client = meilisearch.Client(self.url, "a-long-test-phrase")
        self.index = self.client.index("products")

    def set_up(self):
        self.client.create_index("products", {"primaryKey": "id"})

    def write(self, key):
        self.write_batch([key])

    def write_batch(self, keys):
        self.index.add_documents([{"id": key, "text": key} for key in keys])

    def read(self, key):
        try:
            return self.index.get_document(key).text
        except MeilisearchApiError as error:
            if error.code == "document_not_found":
                return None
            raise

    def stored(self, keys):
        until(self._is_idle, "Meilisearch has finished its tasks")
        return super().stored(keys)

    def _is_idle(self):
        return not self.client.get_tasks({"statuses": ["enqueued", "processing"], "limit": 1}).results
