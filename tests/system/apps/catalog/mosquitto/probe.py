"""Retained messages, each on a topic of its own."""

import queue

from paho.mqtt import client as mqtt

from tests.system.apps.probe import BaseProbe

TIMEOUT_S = 60


class Probe(BaseProbe):
    def connect(self):
        self.received = {}
        self.unsubscribed = queue.Queue()
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        self.client.on_message = self._on_message
        self.client.on_unsubscribe = lambda *_: self.unsubscribed.put(True)
        self.client.connect(self.host, self.port)
        self.client.loop_start()

    def _on_message(self, _client, _userdata, message):
        self.received[message.topic] = message.payload.decode()

    def set_up(self):
        self.read("any")

    def write(self, key):
        self.write_batch([key])

    def write_batch(self, keys):
        messages = [self.client.publish(f"devices/{key}", key, qos=1, retain=True) for key in keys]
        for message in messages:
            message.wait_for_publish(TIMEOUT_S)
            assert message.is_published()

    def read(self, key):
        # A retained message arrives before the broker confirms the end of the subscription.
        topic = f"devices/{key}"
        self.client.subscribe(topic)
        self.client.unsubscribe(topic)
        self.unsubscribed.get(timeout=TIMEOUT_S)
        return self.received.pop(topic, None)
