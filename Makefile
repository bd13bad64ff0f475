# One-word targets. `make demo` and `make test` work on a fresh machine: they make .venv and install what they need.
VENV ?= .venv
BIN := $(VENV)/bin
DIST ?= dist
REQUIREMENTS ?= requirements
NIGHT_MINUTES ?= 180
PYTEST := $(BIN)/python -m pytest -n auto
PURE_UNITS := $(addprefix tests/unit/,causality crdt merkle node quorum wire)
TIMED_UNITS := tests/contract tests/unit $(PURE_UNITS:%=--ignore=%)
PURE_TESTS := tests/simulation tests/laws tests/fuzz tests/scenarios
CORE_TESTS := tests/laws tests/contract tests/fuzz tests/scenarios tests/unit

.PHONY: demo test test-long test-timed test-pure test-long-timed test-long-pure test-long-units check docs bench wheel wheel-debian sbom release lock night night-check clean

demo: $(VENV)/.for-node            ## start a cluster of two data centers, cut and heal its links, kill a node
	$(BIN)/crdtkv demo --secure

# Tests start hundreds of processes, which must not each compile the package.
test test-long test-timed test-pure test-long-timed test-long-pure night: export PYTHONDONTWRITEBYTECODE :=
# Tests on sockets and processes often wait. The pure tests, which depend on no timing, use that time at the lowest priority.
test: $(VENV)/.for-test            ## run the fast, deterministic tests, or pytest with PYTEST_ARGS
ifdef PYTEST_ARGS
	$(PYTEST) $(PYTEST_ARGS)
else
	$(MAKE) --no-print-directory --jobs=2 --keep-going test-timed test-pure
endif

test-long: $(VENV)/.for-test       ## run the tests that are too long for `make test`
	$(MAKE) --no-print-directory --jobs=2 --keep-going test-long-timed test-long-pure

test-timed test-pure: MARKED := not long
test-long-timed test-long-pure: MARKED := long

test-long-units: $(VENV)/.for-test
	$(PYTEST) --durations=10 -m long $(TIMED_UNITS)

test-timed test-long-timed: $(VENV)/.for-test
	$(PYTEST) --durations=10 -m '$(MARKED)' $(TIMED_UNITS); first=$$?; \
	  $(PYTEST) --durations=10 -m '$(MARKED)' tests/integration && exit $$first

test-pure test-long-pure: $(VENV)/.for-test
	output=$$(nice -n 19 $(PYTEST) --durations=10 -m '$(MARKED)' $(PURE_UNITS) $(PURE_TESTS) 2>&1); \
	  status=$$?; printf '\n%s\n' "$$output"; exit $$status

check: $(VENV)/.for-dev            ## style, types, import rules
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

docs: $(VENV)/.for-dev             ## update the references and build site/; a warning or a broken link is an error
	$(BIN)/python -m docs.generate
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

bench: $(VENV)/.for-node           ## measure a cluster of one data center, and the disk
	$(BIN)/python benchmarks one_datacenter
	$(BIN)/python benchmarks group_commit
	$(BIN)/python benchmarks core_path
	$(BIN)/python benchmarks client_path

# Built from the sdist, outside this directory: compiled modules would otherwise replace the source here.
wheel: $(VENV)/.for-dev sbom       ## build sdist and wheel into dist/, compiled if there is a C compiler, with an SBOM
	if command -v $(CC) >/dev/null; then export HATCH_BUILD_HOOK_ENABLE_MYPYC=1; \
	  else echo 'there is no C compiler ($(CC)): this wheel is of pure Python'; fi; \
	  $(BIN)/python -m build --outdir $(DIST) .

# For the image of `deploy/airgapped`, which has Debian's Python.
wheel-debian: $(VENV)/.for-dev
	$(BIN)/python -m build --no-isolation --sdist --outdir $(DIST)/debian .
	HATCH_BUILD_HOOK_ENABLE_MYPYC=1 $(BIN)/pip --python /usr/bin/python3 wheel --no-deps --no-cache-dir \
	  --wheel-dir $(DIST)/debian $(DIST)/debian/crdtkv-*.tar.gz

# cyclonedx-py does not resolve a dynamic version, so it reads a copy of pyproject.toml that states it.
sbom: $(VENV)/.for-dev
	mkdir -p $(DIST) build
	version=$$($(BIN)/hatchling version) && \
	  sed "s/^dynamic = .*/version = '$$version'/" pyproject.toml >build/sbom.toml && \
	  $(BIN)/cyclonedx-py requirements --pyproject build/sbom.toml --mc-type application --output-reproducible \
	    --output-file "$(DIST)/crdtkv-$$version.cdx.json" requirements/node.txt

release: $(VENV)/.for-dev          ## after `make night`, build and check all files of a release in dist/
	.ci/release

# With their hashes, for all platforms. Those of a node are in the image, too, and in the SBOM.
lock: $(VENV)/.for-dev             ## renew requirements/: the versions that are installed here, in CI and in the image
	$(LOCK) --extra dev --output-file requirements/dev.txt
	$(LOCK) --extra fast --extra test --constraints requirements/dev.txt --output-file requirements/test.txt
	$(LOCK) --extra server --extra fast --extra tls --extra s3 --extra redis --constraints requirements/dev.txt --output-file requirements/node.txt
# Without --python-version, uv resolves for no Python older than that of the environment.
OLDEST_PYTHON = $(shell sed -n 's/^requires-python = ">=\(.*\)"/\1/p' pyproject.toml)
LOCK = printf 'hatchling\neditables\n' | $(BIN)/uv pip compile --quiet --upgrade --universal --generate-hashes \
  --python-version $(OLDEST_PYTHON) --no-emit-index-url --custom-compile-command 'make lock' pyproject.toml -

# An interrupted pass repeats the command that was running, so each stage has its own, except that `compiled` builds
# the wheel for the containers. Random inputs come first: they fail most often, and a fix begins a new pass.
# `-k` selects the file, because pytest would run a named file on one core (tests/conftest.py).
NIGHT_COMMANDS = 'env -u CRDTKV_NIGHT .ci/run tools' $(foreach tests,$(CORE_TESTS),'$(PYTEST) $(tests)') \
  '$(BIN)/python -m tests.simulation.gateway --runs 200' '$(BIN)/python -m tests.simulation.recovery --runs 300' \
  '$(PYTEST) tests/simulation -k test_recovery.py' '$(BIN)/crdtkv demo --scale' \
  'env -u CRDTKV_NIGHT .ci/run tools compiled containers' \
  $(foreach stage,kubernetes benchmarks services models upgrade long lowest,'env -u CRDTKV_NIGHT .ci/run tools $(stage)')

night: $(VENV)/.for-test           ## begin or continue the nightly pass, for NIGHT_MINUTES: fresh seeds, planted bugs, deep tests
	CRDTKV_NIGHT=1 $(BIN)/python -m tests.simulation.night --minutes $(NIGHT_MINUTES) $(NIGHT_COMMANDS)

night-check: $(VENV)/.for-test     ## succeed if this code has passed the whole of `make night`
	$(BIN)/python -m tests.simulation.night --check $(NIGHT_COMMANDS)

# Each set of requirements includes the smaller ones.
INCLUDED_IN_dev := test node
INCLUDED_IN_test := node
$(VENV)/.for-%: $(REQUIREMENTS)/%.txt pyproject.toml crdtkv/version.py
	test -x $(BIN)/python || { python=$(or $(PYTHON),$$(requirements/find_python)) && "$$python" -m venv $(VENV); }
	requirements/preinstall $(BIN) $< || echo 'uv failed; pip installs what is missing'
	$(BIN)/pip install --quiet --disable-pip-version-check --require-hashes --requirement $<
	$(BIN)/pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation --editable .
	touch $@ $(INCLUDED_IN_$*:%=$(VENV)/.for-%)

clean:                             ## remove what was installed and built
	rm -rf $(VENV) build dist site .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis
