"""Persistent messages in one durable queue. Readers return every message to the queue."""

import pika

from tests.system.apps.probe import BaseProbe

QUEUE = "orders"
PERSISTENT = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
DELIVERY_TIMEOUT_S = 30


class Probe(BaseProbe):
    def connect(self):
        self.connection = pika.BlockingConnection(pika.ConnectionParameters(self.host, self.port))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def set_up(self):
        self.channel.queue_declare(QUEUE, durable=True)

    def write(self, key):
        self.channel.basic_publish("", QUEUE, key, PERSISTENT, mandatory=True)

    def write_batch(self, keys):
        # Pika's blocking channel waits for each confirmation, so its only batch is a transaction.
        with self.connection.channel() as channel:
            channel.tx_select()
            for key in keys:
                channel.basic_publish("", QUEUE, key, PERSISTENT)
            channel.tx_commit()

    def read(self, _key):
        """A queue has no lookup, so this reads its first message."""
        delivery, _, body = self.channel.basic_get(QUEUE)
        self.channel.basic_reject(delivery.delivery_tag)
        return body.decode()

    def stored(self, keys):
        contents = set()
        with self.connection.channel() as channel:
            count = channel.queue_declare(QUEUE, passive=True).method.message_count
            deliveries = channel.consume(QUEUE, inactivity_timeout=DELIVERY_TIMEOUT_S)
            for _ in range(count):
                _, _, body = next(deliveries)
                contents.add(body.decode())
        return [key for key in keys if key in contents]
