# Development tasks. Run `make` to list them.
#
# Targets run in .venv, with the versions pinned in constraints.txt. uv installs dependencies on demand: the server and
# SDKs for `make demo`, the development tools for `make test`, and PyTorch for `make test-all`.
#
#   PYTHON=python3.12 make test          another interpreter (3.11 or newer)
#   UV_DEFAULT_INDEX=https://… make test another package registry
#   HF_ENDPOINT=https://… make test      another source of the embedding model
#   UV_TORCH_BACKEND=cpu make test-all   PyTorch without CUDA, which saves several GB on Linux

PYTHON ?= python3
HOST ?= 127.0.0.1
PORT ?= 8080
DATA ?= ./mnemolog-data
NIGHT ?= $(shell date -u +%Y%m%d)
ARGS ?=

# The tests start hundreds of processes, so cache bytecode to avoid recompiling the libraries in each.
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
PY := $(VENV)/bin/python
SERVER := $(VENV)/.server
READY := $(VENV)/.ready
MODELS := $(VENV)/.models
PYTEST := $(PY) -m pytest --dist loadgroup
# Many slow tests spend most of their time waiting, so use one more process than there are cores.
LONG_PYTEST = $(PYTEST) --numprocesses $$(($$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1)) --maxprocesses 6 \
	--hypothesis-profile=thorough --instafail --timings=build/test-timings.tsv

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help demo serve stack demo-stack test test-slow test-all test-release test-nightly test-containers simulate kill network load soak team faults mutants check bench docs site constraints clean

help: ## List the targets
	@if [ -t 1 ]; then bold=$$(printf '\033[1m'); plain=$$(printf '\033[0m'); else bold=; plain=; fi; \
	printf 'mnemolog: make TARGET [ARGS="…"]\n\n'; \
	sed -n 's/^\([a-z][a-z-]*\):.*## \(.*\)$$/\1	\2/p' $(firstword $(MAKEFILE_LIST)) | \
	while IFS='	' read -r target text; do printf '  %s%-16s%s %s\n' "$$bold" "$$target" "$$plain" "$$text"; done

demo: $(SERVER) ## Run the demo on a folder: publish, conflict, recall, kill -9, replay, erase
	@$(PY) -m mnemolog.runtime.cli demo $(ARGS)

serve: $(SERVER) ## Start the embedded server (HOST=127.0.0.1 PORT=8080 DATA=./mnemolog-data)
	@$(PY) -m mnemolog.runtime.cli serve --host '$(HOST)' --port '$(PORT)' --data '$(DATA)' $(ARGS)

stack: $(READY) ## Start Kafka, Redis, Qdrant if installed, the workers and a gateway, without Docker
	@$(PY) -m deploy.stack

demo-stack: $(READY) ## Run the demo on a local Kafka and Redis
	@$(PY) -m deploy.stack demo

test: $(READY) ## Run the quick tests (ARGS="-k guarantee_3_" selects some)
	@$(PYTEST) --numprocesses logical --maxprocesses 4 tests -m 'not medium and not slow' $(ARGS)

test-slow: $(MODELS) ## Run the medium and slow tests of CI (ARGS="--minutes 10" sets a time limit)
	@$(LONG_PYTEST) tests -m '(medium or slow) and not release' $(ARGS)

test-all: $(MODELS) ## Run all tests, including the repetitions that CI leaves out
	@$(LONG_PYTEST) tests $(ARGS)

test-release: $(MODELS) ## Run all tests with all external programs; fail on any unexpected skip
	@. .ci/programs && $(LONG_PYTEST) tests --release $(ARGS)

test-nightly: $(MODELS) ## Run all tests and the benchmarks' tests with today's seed (NIGHT=20270101 sets another)
	@echo 'To repeat this run: make test-nightly NIGHT=$(NIGHT)'
	@. .ci/programs && $(LONG_PYTEST) tests --nightly=$(NIGHT) $(ARGS)

test-containers: $(MODELS) ## Run the server tests against Kafka, Redis and Qdrant in Docker
	@MNEMOLOG_TEST_CONTAINERS=1 $(LONG_PYTEST) tests/contract tests/system tests/sdk $(ARGS)

simulate: $(READY) ## Run 20,000 seeded simulations of crashes and erasures (ARGS="--seed 17" runs one)
	@$(PY) -m pytest tests/simulation --quiet --runs 20000 $(ARGS)

kill: $(READY) ## Kill, disconnect and pause each process of a Kafka deployment under load (ARGS="--runs 2 --only kafka")
	@$(PY) -m tests.support.killing $(ARGS)

network: $(READY) ## Cut the network between replicated servers under load, as root (ARGS="--list" shows the faults)
	@$(PY) -m tests.support.lab $(ARGS)

load: $(READY) ## Run a one-minute load test (ARGS="--runtime kafka --minutes 5 --rate 50 --report load")
	@$(PY) -m bench.load $(ARGS)

soak: $(READY) ## Run a 20-minute load test that fails on errors or memory growth; write bench/soak.json and .svg
	@$(PY) -m bench.load --minutes 20 --report bench/soak $(ARGS)

team: $(READY) ## Check the memory of every route and command on 150 MB of data (ARGS="--runtime kafka --scale 0.1")
	@$(PY) -m bench.team $(ARGS)

faults: $(READY) ## Plant each fault of tests/faults in a clone, and check that a test fails (ARGS names other patches)
	@$(PY) -m tools.faults $(ARGS)

mutants: $(READY) ## Mutate the code that differs from main, and print what no test notices (ARGS="A..B --sample 50 --seed 1")
	@$(PY) -m tools.mutants $(ARGS)

check: $(READY) ## Check lint, format, types, spelling, imports, generated docs and advisories (OFFLINE=1 skips advisories)
	$(PY) -m ruff check .
	$(PY) -m ruff format --check .
	$(PY) -m mypy
	$(PY) -m codespell_lib
	$(PY) -m pytest -q tests/unit/test_imports.py tests/unit/tools/test_documents.py
	$(if $(OFFLINE),,$(PY) -m tools.advisories)

bench: $(READY) ## Run the benchmarks (ARGS=peers compares other stores)
	@$(PY) -m bench $(ARGS)

docs: $(READY) ## Regenerate the reference pages and schemas
	@$(PY) -m tools.documents $(ARGS)

site: $(READY) ## Build the documentation as a site, into build/site
	@$(PY) -m tools.site build/pages
	@NO_MKDOCS_2_WARNING=1 $(PY) -m mkdocs build --strict # --quiet would stop --strict from counting warnings
	@echo 'build/site/index.html'

constraints: $(READY) ## Regenerate constraints.txt for all platforms (ARGS=--upgrade upgrades the pins)
	$(PY) -m uv pip compile pyproject.toml --universal --python-version 3.11 --all-extras --group dev \
		--annotation-style line --custom-compile-command 'make constraints' --quiet -o constraints.txt $(ARGS)

clean: ## Remove the environment, caches and build results (never a data folder)
	rm -rf $(VENV) .mypy_cache .pytest_cache .ruff_cache .hypothesis build dist
	find . -name __pycache__ -type d -not -path './.git/*' -prune -exec rm -rf {} +

# The long timeout allows for large wheels on slow connections.
INSTALL = UV_HTTP_TIMEOUT=300 $(PY) -m uv pip install --python $(PY) --quiet \
	--constraint constraints.txt --build-constraint constraints.txt

$(SERVER): pyproject.toml constraints.txt
	@$(PYTHON) -c 'pass' 2>/dev/null || { \
		echo "mnemolog needs Python 3.11 or newer; '$(PYTHON)' does not start. Name another: make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { \
		echo "mnemolog needs Python 3.11 or newer; '$(PYTHON)' is $$($(PYTHON) -V 2>&1). Name another: make PYTHON=python3.12" >&2; exit 1; }
	@echo 'Making $(VENV), once.' >&2
	@$(PYTHON) -m venv $(VENV)
	@$(PY) -m pip install --disable-pip-version-check --quiet --constraint constraints.txt uv
	@$(INSTALL) --editable '.[embedded]' --group sdks
	@$(PY) -m mnemolog.runtime.cli models get >/dev/null
	@touch $@

# The agent frameworks that mnemolog.integrations supports.
FRAMEWORKS := anthropic,google-adk,langchain,langgraph,openai-agents,strands

# Download Kafka (with Maven) and Redis (with apt, if it is missing) in the background. The tests and the local stack
# need them.
$(READY): $(SERVER)
	@echo 'Adding the development tools, once.' >&2
	@$(PY) -c 'from deploy.stack.kafka import libraries; libraries()' 2>/dev/null & \
		$(PY) -c 'from deploy.stack.redis_program import redis_program; redis_program()' 2>/dev/null & \
		$(INSTALL) --editable '.[embedded,tracing,workers,$(FRAMEWORKS)]' --group dev; result=$$?; wait; exit $$result
	@touch $@

$(MODELS): $(READY)
	@echo 'Installing PyTorch. It is large, so this takes a few minutes, but only once.' >&2
	@$(INSTALL) --editable '.[all,$(FRAMEWORKS)]' --group dev
	@touch $@
