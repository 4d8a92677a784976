"""Messages in one stream, each with a subject of its own."""

import asyncio

import nats
from nats.js.errors import NotFoundError

from tests.system.apps.probe import BaseProbe

STREAM = "ORDERS"
NO_MESSAGE = 10037
"""JetStream's error code. A missing stream has another."""


class Probe(BaseProbe):
    def connect(self):
        self.run = asyncio.new_event_loop().run_until_complete
        self.jetstream = self.run(nats.connect(f"nats://{self.host}:{self.port}")).jetstream()

    def set_up(self):
        self.run(self.jetstream.add_stream(name=STREAM, subjects=["orders.*"]))

    def write(self, key):
        self.run(self.jetstream.publish(f"orders.{key}", key.encode()))

    def write_batch(self, keys):
        self.run(self._publish_all(keys))

    async def _publish_all(self, keys):
        acks = [await self.jetstream.publish_async(f"orders.{key}", key.encode()) for key in keys]
        await asyncio.gather(*acks)

    def read(self, key):
        try:
            message = self.run(self.jetstream.get_last_msg(STREAM, f"orders.{key}"))
        except NotFoundError as error:
            if error.err_code == NO_MESSAGE:
                return None
            raise
        return message.data.decode()
