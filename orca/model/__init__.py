"""Orca's data model: plain values shared by all packages. No I/O.

A *node* is a host that runs the agent. A *service* is a workload as the user specified it, and a *revision* is one
accepted version of its spec. An *allocation* is one placed replica of a service. A *runtime* (Docker or Wasm) runs
workloads, and an *instance* is what it creates for an allocation.

Each subject has a package or a module. `views` in one holds its API bodies. The docstrings of API bodies appear as
descriptions in the OpenAPI document.
"""
