# The one entry point, for people and for CI. `make` lists the targets.
SHELL := /bin/bash
JOBS ?= $(shell utils/processors.sh)
# Tests also wait for elections, syncs and timeouts, so three of them share a processor.
TEST_JOBS ?= $(shell echo $$((3 * $(JOBS))))
CONF ?= conf/kiwi.conf
export WERROR ?= OFF
PYTHON ?= /usr/bin/python3
# Only the command line sets these, because the environment may have variables of the same names.
SUITE =
EXCEPT =
BACKEND =
DATE = $(shell git log -1 --format=%cs)
MAKEFLAGS += --no-print-directory

CONFIGURE = cmake --log-level=WARNING >/dev/null --preset
NINJA = ninja -j$(JOBS) -C
# Expanded at once: make 4.4 exports to $(shell) too, and would need JOBS in order to compute JOBS.
export CTEST_PARALLEL_LEVEL := $(TEST_JOBS)
CTEST = ctest --output-on-failure --no-tests=error --timeout 900 --test-dir
PYTEST = $(PYTHON) -m pytest $(if $(TLS),--tls) $(if $(SEED),--seed=$(SEED))
SERVER = build/src/kiwi-server
# Converts the processor seconds of a build into minutes. Its longest units keep more than six cores from helping.
minutes = $$((($(1) / ($(JOBS) < 6 ? $(JOBS) : 6) + 59) / 60))
# The benchmarks import tests/testing.
export PYTHONPATH := $(CURDIR)/tests
# The order of a set must not change a randomized test, and pytest's workers share the cached bytecode.
export PYTHONHASHSEED = 0
unexport PYTHONDONTWRITEBYTECODE
# deps/toolchain.sh puts the tools there of which the system has no recent version.
export PATH := $(CURDIR)/.cache/bin:$(PATH)

# No target is a file. Ninja builds in parallel; the targets themselves share the build directory.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9 -]*\):.*/\1/p' Makefile)
.NOTPARALLEL:

help:
	@awk -F':.*## ' '/^### /{print "\n" substr($$0, 5)} /^[a-z-]+:.*## /{printf "  %-17s %s\n", $$1, $$2}' Makefile

toolchain:
	@deps/install.sh build
	@deps/toolchain.sh gcc cmake

configure-server: toolchain
	@test -f build/build.ninja || $(CONFIGURE) default -DBUILD_TESTING=OFF
	@test -f $(SERVER) || echo "The first build takes $(call minutes,450) to $(call minutes,1200) minutes on $(JOBS) cores."

test-deps: toolchain
	@deps/install.sh test
	@JOBS=$(JOBS) deps/reference.sh

npm:
	@deps/toolchain.sh node

configure-tests: test-deps
	@$(CONFIGURE) default -DBUILD_TESTING=ON

# CMake would drop the options of the preset if the folder was made with another compiler, hence --fresh.
configure-asan configure-tsan configure-fuzz: configure-%: toolchain
	@deps/install.sh test bench sanitizers
	@$(CONFIGURE) $* --fresh

release: toolchain
	@$(CONFIGURE) release
	@$(NINJA) build-release kiwi-server kiwi-ctl

arm64: toolchain
	@deps/arm64.sh
	@$(CONFIGURE) arm64
	@$(NINJA) build-arm64 kiwi-server

### Build and run

run: configure-server ## start a server in the foreground (CONF=conf/kiwi.conf ARGS="--port 6380")
	@$(NINJA) build kiwi-server
	@exec $(SERVER) $(CONF) $(ARGS)

demo: programs ## flood, partition and kill nodes under an application, in two minutes (BACKEND=rocksdb or leveldb; PORTS=a,b,c)
	@deps/install.sh demo
	@exec $(PYTHON) examples/demo/demo.py $(if $(BACKEND),--backend $(BACKEND)) $(if $(PORTS),--ports $(PORTS)) $(ARGS)

cluster: programs ## start three nodes on ports 7001 to 7003, until Ctrl-C (DIR=kiwi-cluster PORTS=a,b,c TLS=1 SHARDS=3 NODES=3 EXTRA=1)
	@exec build/src/kiwi-ctl cluster create --dir $(or $(DIR),kiwi-cluster) $(if $(PORTS),--ports $(PORTS)) \
	  $(if $(SHARDS),--shards $(SHARDS)) $(if $(NODES),--nodes $(NODES)) $(if $(filter-out 0,$(EXTRA)),--extra) \
	  $(if $(filter-out 0,$(TLS)),--tls) $(if $(ARGS),-- $(ARGS))

programs: configure-server ## build kiwi-server and kiwi-ctl into build/src
	@$(NINJA) build kiwi-server kiwi-ctl

build: configure-tests ## build the programs and the tests
	@$(NINJA) build

package: release ## make a Debian package in build-release/package (REVISION=2 MAINTAINER="Name <address>")
	@deps/install.sh package
	@utils/deploy/package.sh build-release

image: ## build the container image with buildah (IMAGE=kiwi BASE=debian:13-slim ARGS="--isolation chroot")
	@deps/install.sh image
	@buildah build --format docker -f utils/deploy/Containerfile -t $(or $(IMAGE),kiwi) \
	  $(if $(BASE),--build-arg BASE=$(BASE)) $(ARGS) .

dist: release ## put the package, the image, the chart and their checksums into build-release/dist (TAG=v0.14.0 ARGS="--isolation chroot")
	@deps/install.sh package image
	@utils/deploy/dist.sh build-release $(ARGS)

clean: ## remove all build directories
	@rm -rf build build-*/

### Test

# Runs the Python tests that the argument selects. The first call compiles them once for all workers.
pytest = $(PYTEST) --collect-only $(1) >/dev/null; $(PYTEST) -q -n $(TEST_JOBS) $(1) $(ARGS)
# Runs the unit tests that the argument selects. Failed cases are repeated last, because the logs around them are long.
ctest = $(CTEST) build $(1) || { grep -ah -B6 '^\[  FAILED  \].* ms)' build/Testing/Temporary/LastTest.log; exit 1; }
ROTATION = --suite=slow,durability --rotation=$(DATE) -m 'not heavy' tests

test: configure-tests ## run a short test of every part of Kiwi, with fixed seeds and without privileges (ARGS go to pytest)
	@$(NINJA) build smoke_tests
	@$(call ctest,-L smoke)
	@$(call pytest,-m smoke)
	@echo 'Kiwi works on this machine. `make test-all` adds the other unit tests, the fuzzers, and all tests of each feature.'

test-all: build ## run all tests outside the long suites (ARGS go to pytest; EXCEPT=smoke leaves out those of `make test`)
	@$(call ctest,-LE 'slow|consensus$(if $(EXCEPT),|$(EXCEPT))')
	@$(call pytest,$(if $(EXCEPT),-m 'not $(EXCEPT)'))

test-rotation: build ## run a tenth of the suites slow and durability, chosen by the date of the last commit (DATE=2027-01-31)
	@deps/install.sh power
	@$(call pytest,$(ROTATION))

verify: ## run the long suites of tests/suites.toml (SUITE=durability, consensus/chaos or failed; DEPTH=full SEED=7 TLS=1)
	@exec env PYTHON='$(PYTHON)' JOBS=$(JOBS) TEST_JOBS=$(TEST_JOBS) NINJA='$(NINJA)' CTEST='$(CTEST)' \
	  $(PYTHON) utils/verify.py $(SUITE) $(if $(DEPTH),--depth=$(DEPTH)) $(if $(SEED),--seed=$(SEED))

chaos: SEED ?= $$RANDOM
chaos: configure-tests ## check linearizability under faults (SECONDS=600 SEED=7 NODES=5 SHARDS=3 TLS=1 ARGS=--readindex)
	@$(NINJA) build kiwi-server kiwi-ctl linearize
	@$(PYTEST) -sv --suite=consensus --seconds=$(or $(SECONDS),120) --nodes=$(or $(NODES),3) \
	  $(if $(SHARDS),--shards=$(SHARDS) tests/faults/chaos/sharded_chaos_test.py,tests/faults/chaos/chaos_test.py) $(ARGS)

### Sources and documents

check: test-deps ## check format, layers, links, generated files, Python and thread safety, and lint the new lines
	@$(PYTEST) -q -m static --dearest=0
	@$(MAKE) configure-asan
	@deps/install.sh check
	@$(PYTHON) utils/check.py --jobs $(JOBS) $(ARGS)

check-all: override ARGS += --all
check-all: check ## like check, but also take the changes that are no longer recent

lint: configure-asan ## run only flake8, mypy, and clang-tidy on the new lines; needs no build
	@deps/install.sh check
	@$(PYTHON) utils/check.py --jobs $(JOBS) --only python types tidy $(ARGS)

check-coverage: test-deps ## measure the line coverage of the unit tests and the simulator
	@$(CONFIGURE) coverage
	@$(NINJA) build-coverage kiwi-sim unit_tests
	@find build-coverage -name '*.gcda' -delete
	@$(CTEST) build-coverage -L unit
	@build-coverage/tests/sim/raft/kiwi-sim --seeds 200 --events 5000
	@utils/coverage.py --build build-coverage --lines-min src/raft/core/=95 $(ARGS)

fmt: ## format all C++ files in place
	@deps/install.sh check
	@git ls-files -co --exclude-standard '*.cc' '*.h' | xargs clang-format-22 -i

docs: test-deps programs ## generate docs/reference
	@$(PYTHON) utils/generate_reference.py --server $(SERVER) $(ARGS)

docs-site: ## build the documentation site in build/site
	@deps/install.sh site
	@$(PYTHON) -m mkdocs build -f utils/site/mkdocs.yml $(ARGS)

docs-manifests: ## generate the Kubernetes manifests (needs micromamba)
	@deps/kubernetes.sh
	@$(PYTHON) tests/deploy/kubernetes/manifests.py

docs-pictures: test-deps programs ## draw docs/status-page.png
	@deps/install.sh browser
	@$(PYTHON) tests/integration/monitoring/draw_status_page.py

### Benchmarks, some of which update docs/performance.md (ARGS=--help)

BUILD_BENCH = deps/install.sh bench && $(CONFIGURE) default -DKIWI_BENCHMARKS=ON && $(NINJA) build
BENCH = $(PYTHON) tests/bench

peers: test-deps programs
	@deps/peers.sh

load-generator: peers
	@$(BUILD_BENCH) workload_load

bench: npm load-generator release ## compare with Valkey, Redis and Kvrocks
	@deps/peers.sh kvrocks
	@$(BUILD_BENCH) delay_relay slow_sync
	@$(BENCH)/run.py --kiwi-binary build-release/src/kiwi-server $(ARGS)

bench-runtime: test-deps programs ## priorities, elastic pools and the overhead of metrics
	@deps/install.sh bench-extra
	@$(BUILD_BENCH) runtime_load priority_channel_bench storage_bench
	@$(BENCH)/runtime.py --build build $(ARGS)

bench-isolation: peers ## an application's latency beside a flood
	@$(BUILD_BENCH) runtime_load slow_sync
	@$(BENCH)/isolation.py $(ARGS)

bench-instructions: load-generator ## instructions and processor time of a request
	@deps/install.sh bench-extra
	@$(BUILD_BENCH) under_callgrind
	@$(BENCH)/instructions.py $(ARGS)

bench-cluster: test-deps programs ## three nodes beside etcd and Valkey
	@deps/install.sh bench-extra
	@$(BUILD_BENCH) cluster_load
	@$(BENCH)/cluster.py --kiwi-binary $(SERVER) --load-client build/tests/bench/cluster_load $(ARGS)

bench-replication: load-generator ## the cost of replication beside Valkey's
	@$(BENCH)/replication.py $(ARGS)

bench-listeners: load-generator ## subscribers and blocked clients
	@$(BENCH)/listeners.py $(ARGS)

bench-cache: load-generator ## the cache mode (TRACES=FOLDER)
	@$(BENCH)/cache.py $(if $(TRACES),--traces $(TRACES)) $(ARGS)

bench-traces: peers ## miss ratios on recorded traces (TRACES=FOLDER)
	@$(BENCH)/traces.py $(TRACES) $(ARGS)

bench-memory: peers ## the memory of each type
	@$(BENCH)/memory.py $(ARGS)

bench-shards: peers ## shards and the migration of slots
	@$(BENCH)/shards.py $(ARGS)

bench-standby: test-deps programs ## the cost of a standby region
	@$(BENCH)/standby.py $(ARGS)

bench-tiering: load-generator ## cold values beside Kvrocks
	@deps/peers.sh kvrocks
	@$(BENCH)/tiering.py $(ARGS)

bench-restart: load-generator ## the time of a restart
	@$(BENCH)/restart.py --kiwi-binary $(SERVER) $(ARGS)

bench-storage: configure-tests ## the overhead of the storage interface over RocksDB itself
	@$(BUILD_BENCH) storage_bench
	@TMPDIR=/dev/shm build/tests/bench/storage_bench $(ARGS)
