"""Build Orca with its own Python, as one executable and as the parts that servers receive.

A *release* is a directory with a real interpreter and real files, because a node starts its children through
`sys.executable`. It is unpacked from gzip archives, its *parts*:

| Part | Content | Made by |
|---|---|---|
| `interpreter` | CPython and the libraries that it links, for one platform | `interpreter.py` |
| `extensions` | The dependencies that have machine code, for one platform | `wheels.py` |
| `libraries` | The other dependencies | `wheels.py` |
| `engine` | llama.cpp, for one platform. A release works without it | `engine.py` |
| `orca` | Orca's own files | `own_code.py` |

**A part is named after its inputs**, which `lock.toml` pins by hash. Any two clients therefore agree on the names
without building anything, and a server needs only the parts whose names it lacks.

A *store* is a directory with releases, and with their archives in `parts/`. A server's is `/opt/orca-releases`. The
executable is a shell script (`launcher.sh`) followed by the parts of every platform, which its first run puts into a
store. A client that was installed in another way assembles each part when it first needs it (`parts.py`). Both the
executable and a server unpack with `unpack.sh`, which gives a release its name only once it is whole and has run.

No step of a build runs a program of the target platform, so any client can build for any server.
"""
