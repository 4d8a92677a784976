"""The ingress: HTTP/1.1, in the clear or in TLS, from anybody to ready instances, in a fast lane or the long way.

Theory of operation. Every node answers for every domain. What goes where is a
`RouteTable` (`routes`), immutable and swapped whole; a request reads the table once
for every try, so it never sees half of a change, and one that is under way when
its target leaves the table simply finishes. `balancer` picks the target, the near ones first, without those that
`outliers` leaves alone; `drain` counts what is in flight for each allocation and knows when a drain is over.

There are two ways through. A connection lives in the `lane`: callbacks of a `reactor`, an edge-triggered epoll that one
trio task serves, read a plain head in one pass (`plain`), send it to a copy and relay the answer
(`carriage`; long bodies are moved by the kernel through `pipes`). Whatever is not plain goes the long way: a task of
its own with h11 on both sides (`connection`, `exchange`), which is the part to read and to prove. The lane never tries
again by itself, nor finds words of its own; it hands over, also in the middle of a request. What it takes it sends byte
for byte as the long way would, which a test proves by drawing heads. A plain request costs a tenth of the long way.

The long way: a head is judged three times. `heads` looks at the raw bytes and refuses whatever two
parsers could read differently: a bare LF or CR, folding, control bytes, more than one
framing field, Content-Length beside Transfer-Encoding, Transfer-Encoding in HTTP/1.0,
`content_length` look-alikes, several Hosts (RFC 9112 §2.2, §3.2, §5, §6.3, §11.2).
Then h11 must accept the same bytes. What goes out is never copied: h11 writes a new
head from the parsed fields. Any refusal ends the connection, because after it nobody
knows where the next request begins. A path has one route however a server reads it (`paths`), and only trusted
balancers say whom a request is from (`origin`).

Bodies (`bodies`) stream with one buffer of at most one read on each side: nothing is
read before the other side took the last piece, which is the back-pressure. Chunked
bodies are decoded strictly and encoded anew; extensions are dropped. Trailers of a request pass where it announces
them, those of an answer where the client says it takes them (RFC 9112 §7.1.2). A response that breaks off is never
ended cleanly: the client's connection is reset, so that half a file cannot pass for a
whole one.

A client that resets its connection while it waits gives its target free at once
(`wires`). One that only ends its sending may still listen, so it is served on.

TLS is a socket that reads and writes like any other (`tls`), so both ways serve it alike; only the kernel cannot move
its bodies. `door` does the handshakes, one at a time and each with a deadline. The name that a client asks for chooses
the certificate from a `CertificateTable` (`certificates`), immutable and swapped whole; a name without one is refused
with an alert, and whoever speaks in the clear is told so. Connections go on under a swap as they began. A client that
agrees on HTTP/2 there has each of its requests served as one in HTTP/1.1 (`http2`).

Connections may also be passed on as they are (`relaying`): those to a port that a service asks for, and TLS whose name
a copy answers for itself. So may datagrams (`datagrams`). For that, and for a public CA that wants to see a proof
(`proofs`), the first words of a client are read before anybody answers them (`hello`). Trusted load balancers may say
in front of them who comes (`preface`).

Where a service wants it, a request in the clear for a name that has a certificate gets a 308 to HTTPS instead of a
copy, unless a trusted load balancer says that its client did use TLS.

While no copy of a service is ready, requests for it wait (`queue`): up to the service's `queue_max`, each for its
`queue_timeout_s`, then 503 with Retry-After. Where every copy refuses connections, one has mostly just died, and a
request waits a second for the table to say so. A service that is stopped or scaled to nothing answers 503 at once.
Where copies may have only so many requests at once, those that find no room wait in the same queue, in a row.

What Envoy calls circuit breaking is here: `copy_max` for its most requests, `queue_max` for its most pending ones, a
budget of tries for its most retries, and `outliers` for its outlier detection. What Traefik calls one, a service that
is refused altogether while it fails, is what `outliers` do where a service wants a breaker.

Before a copy stops, its node asks all that live to let go of it (`farewell`): each answers when its table has no such
target and again when none of its requests is left there. Then the copy may stop without one request failing.

A node that ends asks that for all its copies at once. Then its own clients get their last answers, each of which says
so, and it stops accepting. If the program begins anew in the same process its listening sockets stay open
(`succession`): clients wait in the queue of the kernel meanwhile.

All of this may run in several processes, one to a core (`workers`).

What may be tried again: a connect that failed, always and on another target; a
request without a body and with an idempotent method whose connection died before the
first byte of an answer, for a fifth of all requests at most. Nothing else, since it may have had its effect.

What a route asks for beside being reached is its `Care` (`rules`), made when the table is built: `gate` says who may
pass (addresses, `rates`, which nodes hold together by `demand`, `passwords`, a service that is asked), fields are
changed, a browser is led back to its copy, and text is compressed (`compressing`). The lane does all of it that only
decides or changes fields, by the same functions, and for a third more, and refuses or redirects whom they do not let
pass; passwords and services that are asked go the long way. Where methods or fields of a request decide between routes
the table has a fork, which the lane leaves to the long way as well.

Who wants an access log gets a record of each request from both ways (`access_log`, `access_lines`); without one it
costs the lane three stores.

`connection` reads one request of a client, `exchange` carries it to a target and back,
`tunnel` copies bytes after a 101, `upstream` keeps idle connections, `remote` reaches
instances of other nodes through the mesh, `traffic` is what all connections share,
`server` accepts, `callers` counts who has how many connections. Left out: caching, certificates of clients, request
buffering; CONNECT and TRACE (answered 405).

What judges that others wrote said last (`python -m tests --nightly -k test_judges`):

    h2spec, in TLS                      146 of 146
    Autobahn 25.10.1                    310 OK and 3 informational of 313, as without the proxy
    testssl: protocols, ciphers, holes  nothing of severity low or above
    requests in h11 0.16's tests        11 passed as they were meant, 11 refused
    Chromium, hey, h2load               every answer
    uNetworking's h1spec, run apart     33 of 33

Request smuggling (`python -m simulations.bench smuggling`), 1,305 cases of ours, the others as Debian 12 or pip has
them. *Dirty*: what reached the upstream was not RFC 9112, or not what was sent; that need not be exploitable.
*Guessed*: a malformed request was passed on as a sound one.

               ours   nginx   HAProxy   Caddy   aiohttp
    dirty         0      35        97       0         0
    guessed       0     223       114     176         6
"""
