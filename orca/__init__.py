"""Orca: a peer-to-peer orchestrator for containers and WebAssembly.

This package holds both the bottom layer that all other packages share (`orca.model`, `orca.errors`, `orca.config`) and
the user interface (`orca.client`, `orca.commands`, `orca.cli`). It imports neither, so that a node never loads the CLI.
"""
