"""Messages in one room."""

import asyncio
import json

import nio

from tests.system.apps.probe import BaseProbe

USER = "@editor:chat.test"
PAGE_SIZE = 500


class Probe(BaseProbe):
    def connect(self):
        self.run = asyncio.new_event_loop().run_until_complete
        self.client = nio.AsyncClient(self.url, USER)
        if self.account:
            self.client.user_id = USER
            self.client.access_token = self.account["token"]

    def _call(self, request):
        response = self.run(request)
        assert not isinstance(response, nio.ErrorResponse), response
        return response

    def set_up(self):
        token = self._call(self.client.login("a-long-test-phrase")).access_token

        path = f"/_synapse/admin/v1/users/{USER}/override_ratelimit"
        unlimited = json.dumps({"messages_per_second": 0, "burst_count": 0})
        self.run(self.client.send("POST", path, unlimited, {"authorization": f"Bearer {token}"})).raise_for_status()

        return {"token": token, "room": self._call(self.client.room_create()).room_id}

    def write(self, key):
        self._call(self.client.room_send(self.account["room"], "m.room.message", {"msgtype": "m.text", "body": key}))

    def read(self, _key):
        """Messages have no lookup by content, so this reads the latest."""
        (message,) = self._call(self.client.room_messages(self.account["room"], limit=1)).chunk
        return message.body

    def stored(self, keys):
        contents = set()
        position = None
        while True:
            page = self._call(self.client.room_messages(self.account["room"], position, limit=PAGE_SIZE))
            contents.update(event.body for event in page.chunk if isinstance(event, nio.RoomMessageText))
            position = page.end
            if not position:
                return [key for key in keys if key in contents]
