"""A socket.io server that acknowledges each message once it is in a file, which it never syncs."""

from pathlib import Path

import flask
import socketio

MESSAGES = Path("/data/messages")
server = socketio.Server(async_mode="threading")
app = flask.Flask(__name__)
app.wsgi_app = socketio.WSGIApp(server, app.wsgi_app)


@server.event
def save(_session, message):
    with MESSAGES.open("a") as file:
        file.write(f"{message}\n")
    return "saved"


@server.event
def history(_session):
    return MESSAGES.read_text() if MESSAGES.exists() else ""
