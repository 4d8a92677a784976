"""Orca: a peer-to-peer orchestrator for containers and WebAssembly.

This package holds both the bottom layer that all other packages share (`model`, `errors`, `config`, `specs`, `host`,
`messages`) and the user interface (`client`, `commands`, `cli`, `repl`). It imports neither, so that a node never loads
the CLI.
"""
