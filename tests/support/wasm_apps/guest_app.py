# ruff: noqa: T201, F401, PTH103, PTH104, PTH108, PTH110, PTH115, PTH116, PTH123, PTH208, PTH211
# mypy: ignore-errors
"""An HTTP handler and a command. Each path exercises one feature of the host."""

import encodings.idna  # only modules that are imported at build time are in the component
import errno
import hashlib
import json
import os
import socket
import sys
import time
from urllib.parse import parse_qsl, urlsplit

from componentize_py_types import Err, Ok
from wit_world import exports
from wit_world.imports import outgoing_handler, store, types


class Run(exports.Run):
    def run(self):
        """Call the function that the first argument names, and print its result."""
        print(json.dumps(ACTIONS[sys.argv[1]](*sys.argv[2:])), flush=True)


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request, response_out):
        url = urlsplit(request.path_with_query())
        name, query = url.path.rpartition("/")[2], dict(parse_qsl(url.query))
        if name in STREAMING:
            STREAMING[name](request, response_out, **query)
            return
        result = describe(request) if name == "request" else ACTIONS.get(name, hello)(**query)
        body = respond(response_out)
        with body.write() as stream:
            write(stream, json.dumps(result).encode())
        types.OutgoingBody.finish(body, None)


def respond(response_out, *headers):
    response = types.OutgoingResponse(types.Fields.from_list([("content-type", b"application/json"), *headers]))
    body = response.body()
    types.ResponseOutparam.set(response_out, Ok(response))
    return body


def write(stream, content):
    for at in range(0, len(content), 4096):
        stream.blocking_write_and_flush(content[at : at + 4096])


def chunks(body):
    with body.stream() as stream:
        while True:
            try:
                yield stream.blocking_read(65536)
            except Err as error:
                if type(error.value).__name__ != "StreamError_Closed":
                    raise
                return


def wait(future):
    with future.subscribe() as ready:
        ready.block()
    return future.get().value


def trailers_of(body):
    fields = wait(types.IncomingBody.finish(body)).value
    return {} if fields is None else {name: value.decode() for name, value in fields.entries()}


def describe(request):
    print("handling", request.path_with_query(), file=sys.stderr)
    body, digest, length = request.consume(), hashlib.sha256(), 0
    for chunk in chunks(body):
        digest.update(chunk)
        length += len(chunk)
    return {
        "method": type(request.method()).__name__,
        "scheme": type(request.scheme()).__name__,
        "authority": request.authority(),
        "path": request.path_with_query(),
        "x-a": [value.decode() for value in request.headers().get("x-a")],
        "length": length,
        "sha256": digest.hexdigest(),
        "trailers": trailers_of(body),
    }


def echo(request, response_out):
    incoming, body = request.consume(), respond(response_out)
    with body.write() as stream:
        for chunk in chunks(incoming):
            write(stream, chunk)
    trailers = [(name, value.encode()) for name, value in trailers_of(incoming).items()]
    types.OutgoingBody.finish(body, types.Fields.from_list(trailers) if trailers else None)


def truncate(_request, response_out):
    body = respond(response_out, ("content-length", b"100"))
    with body.write() as stream:
        write(stream, b"short")
    time.sleep(0.05)
    types.OutgoingBody.finish(body, None)


def linger(_request, response_out):
    body = respond(response_out)
    with body.write() as stream:
        write(stream, b'"early"')
    types.OutgoingBody.finish(body, None)
    time.sleep(3600)


def hello():
    return "Hello from Python"


def fetch(url, body=None, token_file=None, timeout_ms=None):
    parts = urlsplit(url)
    headers = [] if token_file is None else [("authorization", read(token_file).encode())]
    request = types.OutgoingRequest(types.Fields.from_list(headers))
    request.set_scheme(types.Scheme_Https() if parts.scheme == "https" else types.Scheme_Http())
    request.set_authority(parts.netloc)
    request.set_path_with_query(f"{parts.path}?{parts.query}" if parts.query else parts.path or "/")
    options = types.RequestOptions()
    options.set_first_byte_timeout(timeout_ms and int(timeout_ms) * 10**6)
    if body is not None:
        request.set_method(types.Method_Post())
        outgoing = request.body()
    future = outgoing_handler.handle(request, options)
    if body is not None:
        with outgoing.write() as stream:
            write(stream, body.encode())
        types.OutgoingBody.finish(outgoing, types.Fields.from_list([("x-sent", b"all")]))
    result = wait(future)
    if isinstance(result, Err):
        return {"error": type(result.value).__name__.removeprefix("ErrorCode_")}
    incoming = result.value.consume()
    text = b"".join(chunks(incoming)).decode()
    return {"status": result.value.status(), "body": text, "trailers": trailers_of(incoming)}


def tcp(host, port, text):
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(text.encode())
        return b"".join(iter(lambda: connection.recv(65536), b"")).decode()


def udp(host, port, text):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(text.encode(), (host, int(port)))
        return sock.recv(65536).decode()


def listen():
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        sock.listen()


def lookup(host):
    return socket.getaddrinfo(host, 80, socket.AF_INET, socket.SOCK_STREAM)[0][4][0]


def read(path):
    with open(path) as file:
        return file.read()


def append(path, text):
    with open(path, "a") as file:
        return file.write(text)


def files(root):
    """Use every common file operation below `root`, and return what it observed."""
    os.makedirs(f"{root}/a/b")
    append(f"{root}/a/b/one", "12345")
    os.rename(f"{root}/a/b/one", f"{root}/a/two")
    os.symlink("../two", f"{root}/a/b/soft")
    os.link(f"{root}/a/two", f"{root}/a/hard")
    with open(f"{root}/a/hard", "r+") as file:
        file.seek(1)
        file.write("x")
        file.truncate(4)
        os.fsync(file.fileno())
    os.utime(f"{root}/a/two", (1000, 2000))
    status = os.stat(f"{root}/a/b/soft")
    seen = [sorted(os.listdir(f"{root}/a")), os.readlink(f"{root}/a/b/soft"), read(f"{root}/a/b/soft")]
    for name in ("b/soft", "two", "hard"):
        os.unlink(f"{root}/a/{name}")
    os.removedirs(f"{root}/a/b")
    return [*seen, status.st_size, status.st_mtime, status.st_nlink, os.path.exists(f"{root}/a")]


def config(key):
    return {"one": store.get(key), "all": dict(store.get_all()), "env": dict(os.environ)}


def loop():
    while True:
        pass


def eat():
    held = []
    while True:
        held.append(bytearray(2**20))


def hoard():
    """Hold memory on the host's side."""
    held = [types.Fields.from_list([("x", b"x" * 100_000)])]
    while True:
        held.append(held[0].clone())


def sleep():
    time.sleep(3600)


def reporting_errors(action):
    def call(*args, **kwargs):
        try:
            return action(*args, **kwargs)
        except OSError as error:
            is_lookup = isinstance(error, socket.gaierror)
            return {"error": "lookup" if is_lookup else errno.errorcode[error.errno]}

    return call


STREAMING = {one.__name__: one for one in (echo, truncate, linger)}
ACTIONS = {
    one.__name__: reporting_errors(one)
    for one in (fetch, tcp, udp, listen, lookup, read, append, files, config, loop, eat, hoard, sleep)
}
