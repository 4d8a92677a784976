"""Orca's host for the WASI 0.2 interfaces that do I/O.

Wasmtime's C API offers its own, but that cannot create an incoming request, has no hook for an outgoing policy, and
cannot be interrupted while it waits. All I/O interfaces share the stream and pollable types, so they are either all the
engine's or all ours. The engine keeps the rest: random numbers, the wall clock, arguments, environment and exit.

Each module declares `Interface`s (`registry`) whose functions work on plain Python values (`component_values`) and run
in the guest's thread. Files are accessed there. Network I/O runs in tasks on the event loop, which exchange bytes with
the guest through bounded pipes, and every connection is opened by `guest_network`. A guest only ever blocks in
`Host.wait`, which a stop or deadline interrupts.

Exported methods have the names and meaning that the WIT gives them, and are not documented again.
"""
