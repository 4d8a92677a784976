"""Download, convert and locate language model files on this host.

A node reads one GGUF file (llama.cpp's format) and never downloads anything. `orca model get` fetches a model from a
hub (`download`) into the directory that nodes search (`model_paths`). Models in the transformers format are converted
and quantized locally (`gguf_conversion`, `tokenizer_json_reader`), so no third-party conversion has to be trusted. The
built-in models are pinned by revision and file digests, and the host's memory decides between them (`memory`).

The hub client and the GGUF writer belong to the `ai` extra. Nodes never import them.
"""
