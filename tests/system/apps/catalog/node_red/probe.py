"""A flow that saves the body of a request with a file node, and one that reads it back."""

import requests

from tests.system.apps.probe import BaseProbe

NO_FILE = 410
"""Node-RED itself responds with 404 until its flows have started."""


def node(name, kind, following="", **settings):
    wires = [[following]] if following else []
    return {"id": name, "z": "orders", "type": kind, "wires": wires, "x": 100, "y": 100, **settings}


def flows(directory):
    path = {"filename": f'"{directory}/" & req.params.name', "filenameType": "jsonata"}
    return [
        {"id": "orders", "type": "tab", "label": "Orders"},
        node("post", "http in", "save", method="post", url="/orders/:name"),
        node("save", "file", "respond", createDir=True, overwriteFile="true", appendNewline=False, **path),
        node("get", "http in", "load", method="get", url="/orders/:name"),
        node("load", "file in", "respond", format="utf8", sendError=False, **path),
        node("respond", "http response"),
        node("missing", "catch", "reject", scope=["load"]),
        node("reject", "http response", statusCode=str(NO_FILE)),
    ]


class Probe(BaseProbe):
    def connect(self):
        self.session = requests.Session()

    def set_up(self):
        self._deploy(flows("orders"))

    def apply_setting(self):
        self._deploy(flows("/data/orders"))

    def _deploy(self, nodes):
        self.session.post(f"{self.url}/flows", json=nodes).raise_for_status()
        self.read("any")

    def write(self, key):
        response = self.session.post(f"{self.url}/orders/{key}", data=key, headers={"content-type": "text/plain"})
        response.raise_for_status()

    def read(self, key):
        response = self.session.get(f"{self.url}/orders/{key}")
        if response.status_code == NO_FILE:
            return None
        response.raise_for_status()
        return response.text
