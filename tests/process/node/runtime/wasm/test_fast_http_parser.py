"""The Wasm HTTP server on real sockets, with requests that take the fast parser and requests that take h11."""

import h11
import trio

from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.guest_threads import Call, Outcome, Pool, Ticker
from node.runtime.wasm.http_server import Limits, Listener
from node.runtime.wasm.wagi import Request, Response


class Teller:
    """A handler that answers the path, with the status and the failure that the path asks for."""

    def run(self, request: Request, call: Call, sink: Sink) -> Outcome:
        status = int(request.target[1:4])
        sink.head = Response(status=status, headers=[(b"x-path", request.target)])
        sink.write(b"" if status == 204 else request.target + request.body)
        is_bad = request.target.endswith(b"trap")
        return Outcome(exit_code=134 if is_bad else 0, is_trap=is_bad)

    def read_head(self, sink: Sink, output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
        assert sink.head is not None
        return sink.head, output


async def test_plain_and_unusual_requests_take_turns_on_one_connection() -> None:
    listener = Listener(Teller(), Pool("test-plain", 2), Ticker(lambda: None), lambda _text: None, Limits())
    port = await listener.bind("127.0.0.1", 0)
    client = h11.Connection(h11.CLIENT)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(listener.serve)
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        with trio.fail_after(20):
            async with stream:
                for method, path, body in [
                    ("GET", "/200/a", b""),
                    ("POST", "/200/b", b"body"),
                    ("GET", "/404/c", b""),
                    ("GET", "/204/d", b""),
                    ("HEAD", "/200/e", b""),
                    ("GET", "/200/f", b""),
                    ("POST", "/201/g", b"more"),
                    ("GET", "/200/h", b""),
                    ("GET", "/200/trap", b""),
                ]:
                    headers = [("host", "a"), *([("content-length", str(len(body)))] if body else [])]
                    data = client.send(h11.Request(method=method, target=path, headers=headers)) or b""
                    data += client.send(h11.Data(data=body)) or b"" if body else b""
                    await stream.send_all(data + (client.send(h11.EndOfMessage()) or b""))
                    status, received = await read_answer(client, stream)
                    if path.endswith("trap"):
                        assert status == 500
                        break
                    assert status == int(path[1:4])
                    assert received == (b"" if method == "HEAD" or status == 204 else path.encode() + body)
                    client.start_next_cycle()
                assert await stream.receive_some(1) == b"", "a failure ends the connection"
        nursery.cancel_scope.cancel()


async def test_pipelined_and_split_requests_are_all_answered_in_order() -> None:
    listener = Listener(Teller(), Pool("test-plain", 2), Ticker(lambda: None), lambda _text: None, Limits())
    port = await listener.bind("127.0.0.1", 0)
    requests = [b"GET /200/%d HTTP/1.1\r\nhost: a\r\n\r\n" % number for number in range(6)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(listener.serve)
        with trio.fail_after(20):
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                await stream.send_all(requests[0])
                received = await stream.receive_some(65536)
                await stream.send_all(b"".join(requests[1:4]) + requests[4][:9])
                await trio.sleep(0.05)
                await stream.send_all(requests[4][9:] + requests[5])
                while b"/200/5\r\n" not in received or not received.endswith(b"/200/5"):
                    received += await stream.receive_some(65536)
        nursery.cancel_scope.cancel()
    bodies = [part.split(b"\r\n\r\n")[1] for part in received.split(b"HTTP/1.1 200 \r\n")[1:]]
    assert bodies == [b"/200/%d" % number for number in range(6)]


async def read_answer(client: h11.Connection, stream: trio.SocketStream) -> tuple[int, bytes]:
    status, received = 0, b""
    while True:
        event = client.next_event()
        if event is h11.NEED_DATA:
            client.receive_data(await stream.receive_some(65536))
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            received += event.data
        else:
            assert isinstance(event, h11.EndOfMessage), event
            return status, received
