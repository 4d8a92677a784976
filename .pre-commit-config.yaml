# The quick half of `python -m tests` before every commit. Only Biome is fetched, on its first use.
repos:
  - repo: local
    hooks:
      - id: checks
        name: format, lint, types, import contracts
        entry: .venv/bin/python -m tests --only format --only lint --only types --only imports
        language: system
        pass_filenames: false
        types: [python]
      - id: javascript
        name: format and lint of the JavaScript
        entry: .venv/bin/python -m tests --only javascript
        language: system
        pass_filenames: false
        types: [javascript]
