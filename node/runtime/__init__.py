"""Workload runtimes: `interface` defines the interface, `docker` and `wasm` implement it, and `gpu` monitors GPUs."""
