"""The WebAssembly runtime: modules and components run by wasmtime in the node's process.

The file determines how it is invoked (`WasmWorld`). A WASI p1 module without ports, or a component that exports
`wasi:cli/run`, is a *command* and runs to completion in one thread. A WASI p1 module with ports is *WAGI*: it runs once
per request, reading the request from its environment and stdin and writing the response to stdout. A component that
exports `wasi:http/incoming-handler` is *HTTP* and is instantiated per request. Components are linked when they are
loaded (`component_linker`), mostly to Orca's own host (`wasi`), and reach the network only through `guest_network`.
In a project that fails over, what they send there waits for a standby (`held_sending`).

Each file is compiled once, in a low-priority process (`compiler`). `engine` caches the machine code on disk, keyed by
content, engine version, configuration and CPU. Because it is native code, a cache file is used only if its checksum
matches and the engine accepts it.

Guests never run on the event loop. Each runs in a thread (`guest_threads`) under a `Call`, which the engine's epoch
callback checks every 20 ms for deadlines, stops and client disconnects. An infinite loop is therefore interrupted
within one tick; the ticker thread stops when idle. Each replica has its own threads. Orca's own `poll_oneoff` and WASI
0.2 host make waits interruptible too. A guest that is stuck in a system call, such as on a hung mount, has its thread
abandoned. Guests without directories write through `guest_stdio_capture`, because the engine's output capture costs
more than the rest of a short run. Traps and stack overflows end only the call. Memory is limited per instance,
responses are streamed with at most 1 MiB buffered, and logs are rotated.

The binding's high-level component calls share module globals between threads, so `wasi_command_runner` and
`component_values` use the C API directly and never raise into it.

A proxy in the same process calls instances directly (`direct_proxy_requests`), and uses a connection only for large or
slow responses and for queued requests. Other nodes and proxy workers connect over loopback (`http_server`), as they do
for containers.

Instances end with the process. Logs persist in one directory per allocation.
"""
