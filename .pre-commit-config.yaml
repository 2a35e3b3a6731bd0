# Runs the `make check` tools from .venv, so the versions match and nothing is downloaded. To set it up, run
# `make check` and then `.venv/bin/python -m pre_commit install`.
minimum_pre_commit_version: "4.0.0"
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/python -m ruff check --fix --force-exclude
        language: system
        types_or: [python, pyi]
        require_serial: true
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/python -m ruff format --force-exclude
        language: system
        types_or: [python, pyi]
        require_serial: true
      - id: mypy
        name: mypy
        entry: .venv/bin/python -m mypy
        language: system
        types_or: [python, pyi]
        pass_filenames: false
        require_serial: true
      - id: codespell
        name: codespell
        entry: .venv/bin/python -m codespell_lib
        language: system
        types: [text]
        exclude: ^(constraints\.txt|LICENSE)$
      - id: import-rules
        name: import rules and generated docs
        entry: .venv/bin/python -m pytest -q tests/unit/test_imports.py tests/unit/tools/test_documents.py
        language: system
        pass_filenames: false
        require_serial: true
