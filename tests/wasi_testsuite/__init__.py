"""The runner for WebAssembly/wasi-testsuite, whose tests are not in this repository."""
