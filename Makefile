# The one entry point, for people and for CI. `make` lists the targets.
SHELL := /bin/bash
JOBS ?= $(shell utils/processors.sh)
# Tests also wait for elections, syncs and timeouts, so three of them share a processor.
TEST_JOBS ?= $(shell echo $$((3 * $(JOBS))))
CONF ?= conf/kiwi.conf
export WERROR ?= OFF
PYTHON ?= /usr/bin/python3
# Only the command line sets NAME, because some systems have it in their environment.
NAME =
MAKEFLAGS += --no-print-directory

CONFIGURE = cmake --log-level=WARNING >/dev/null --preset
NINJA = ninja -j$(JOBS) -C
export CTEST_PARALLEL_LEVEL = $(TEST_JOBS)
CTEST = ctest --output-on-failure --no-tests=error --timeout 900 --test-dir
PYTEST = $(PYTHON) -m pytest $(if $(TLS),--tls) $(if $(SEED),--seed=$(SEED))
SERVER = build/src/kiwi-server
# The benchmarks import tests/testing.
export PYTHONPATH := $(CURDIR)/tests
# The order of a set must not change a randomized test, and pytest's workers share the cached bytecode.
export PYTHONHASHSEED = 0
unexport PYTHONDONTWRITEBYTECODE

# No target is a file. Ninja builds in parallel; the targets themselves share the build directory.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9 -]*\):.*/\1/p' Makefile)
.NOTPARALLEL:

help:
	@awk -F':.*## ' '/^### /{print "\n" substr($$0, 5)} /^[a-z-]+:.*## /{printf "  %-9s %s\n", $$1, $$2}' Makefile

configure-server:
	@deps/install.sh build
	@test -f build/build.ninja || $(CONFIGURE) default -DBUILD_TESTING=OFF

test-deps:
	@deps/install.sh build test
	@JOBS=$(JOBS) deps/reference.sh

# Debian's npm conflicts with other distributions of Node.js, so an existing one stays.
npm:
	@command -v npm >/dev/null || deps/install.sh npm

configure-tests: test-deps
	@$(CONFIGURE) default -DBUILD_TESTING=ON

# CMake would drop the options of the preset if the folder was made with another compiler, hence --fresh.
configure-asan configure-tsan configure-fuzz: configure-%:
	@deps/install.sh build test bench sanitizers
	@$(CONFIGURE) $* --fresh

release:
	@deps/install.sh build
	@$(CONFIGURE) release
	@$(NINJA) build-release kiwi-server kiwi-ctl

arm64:
	@deps/arm64.sh
	@$(CONFIGURE) arm64
	@$(NINJA) build-arm64 kiwi-server

### Build and run

run: configure-server ## start a server in the foreground (CONF=conf/kiwi.conf ARGS="--port 6380")
	@$(NINJA) build kiwi-server
	@exec $(SERVER) $(CONF) $(ARGS)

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

dist: release ## put the package, the image, the chart and their checksums into build-release/dist (TAG=v0.13.0 ARGS="--isolation chroot")
	@deps/install.sh package image
	@utils/deploy/dist.sh build-release $(ARGS)

clean: ## remove all build directories
	@rm -rf build build-*/

### Test

test: build ## test every part of Kiwi, with fixed seeds and without privileges (ARGS go to pytest)
	@$(CTEST) build -LE 'slow|consensus'
	@$(PYTEST) --collect-only >/dev/null || true # Compiles the tests once for all workers, which report any error.
	@$(PYTEST) -q -n $(TEST_JOBS) $(ARGS)

verify: ## run the long suites of tests/suites.toml (NAME=durability, consensus/chaos or failed; DEPTH=full SEED=7 TLS=1)
	@exec env PYTHON='$(PYTHON)' JOBS=$(JOBS) TEST_JOBS=$(TEST_JOBS) NINJA='$(NINJA)' CTEST='$(CTEST)' \
	  $(PYTHON) utils/verify.py $(NAME) $(if $(DEPTH),--depth=$(DEPTH)) $(if $(SEED),--seed=$(SEED))

chaos: SEED ?= $$RANDOM
chaos: configure-tests ## check linearizability under faults (SECONDS=600 SEED=7 NODES=5 SHARDS=3 TLS=1 ARGS=--readindex)
	@$(NINJA) build kiwi-server kiwi-ctl linearize
	@$(PYTEST) -sv --suite=consensus --seconds=$(or $(SECONDS),120) --nodes=$(or $(NODES),3) \
	  $(if $(SHARDS),--shards=$(SHARDS) tests/faults/chaos/sharded_chaos_test.py,tests/faults/chaos/chaos_test.py) $(ARGS)

### Sources and documents

# `make docs NAME=pictures` runs the commands in docs.pictures, and `make check` and `make bench` work in the same way.
named = $(or $($@.$(or $(NAME),$(1))),$(error NAME must be one of: $(sort $(patsubst $@.%,%,$(filter $@.%,$(.VARIABLES))))))

check.latest = $(MAKE) configure-asan && deps/install.sh check && $(PYTHON) utils/check.py --jobs $(JOBS)
check.all = $(check.latest) --all
check.coverage = $(MAKE) test-deps && $(CONFIGURE) coverage && $(NINJA) build-coverage kiwi-sim unit_tests && \
  find build-coverage -name '*.gcda' -delete && $(CTEST) build-coverage -L unit && \
  build-coverage/tests/sim/raft/kiwi-sim --seeds 200 --events 5000 && \
  utils/coverage.py --build build-coverage --lines-min src/raft/core/=95

check: ## check format, layers, links, Python and thread safety, and lint the latest changes (NAME=all or coverage)
	@$(call named,latest) $(ARGS)

fmt: ## format all C++ files in place
	@deps/install.sh check
	@git ls-files -co --exclude-standard '*.cc' '*.h' | xargs clang-format-19 -i

docs.reference = $(PYTHON) utils/generate_reference.py --server $(SERVER)
docs.manifests = deps/kubernetes.sh && $(PYTHON) tests/deploy/kubernetes/manifests.py
docs.pictures = deps/install.sh docs && $(PYTHON) tests/integration/monitoring/draw_dashboards.py --server $(SERVER)
docs.site = deps/install.sh site && $(PYTHON) -m mkdocs build -f utils/site/mkdocs.yml

docs: $(if $(filter manifests site,$(NAME)),,test-deps programs)
docs: ## generate docs/reference, the site in build/site (NAME=site), the Kubernetes manifests (NAME=manifests; needs micromamba) or docs/grafana/*.png (NAME=pictures)
	@$(call named,reference)

### Benchmarks, which update docs/performance*.md

BUILD_BENCH = deps/install.sh bench && $(CONFIGURE) default -DKIWI_BENCHMARKS=ON && $(NINJA) build
BENCH = $(PYTHON) tests/bench
bench.peers = deps/peers.sh kvrocks && $(MAKE) release && $(BUILD_BENCH) workload_load delay_relay slow_sync && \
  $(BENCH)/run.py --kiwi-binary build-release/src/kiwi-server
bench.cluster = deps/install.sh bench-extra && $(BUILD_BENCH) cluster_load && \
  $(BENCH)/cluster.py --kiwi-binary $(SERVER) --load-client build/tests/bench/cluster_load
bench.replication = deps/peers.sh && $(BUILD_BENCH) workload_load && $(BENCH)/replication.py
bench.listeners = deps/peers.sh && $(BUILD_BENCH) workload_load && $(BENCH)/listeners.py
bench.cache = deps/peers.sh && $(BUILD_BENCH) workload_load && $(BENCH)/cache.py $(if $(TRACES),--traces $(TRACES))
bench.standby = $(BENCH)/standby.py
bench.shards = deps/peers.sh && $(BENCH)/shards.py
bench.traces = deps/peers.sh && $(BENCH)/traces.py $(TRACES)
bench.tiering = deps/peers.sh kvrocks && $(BUILD_BENCH) workload_load && $(BENCH)/tiering.py
bench.memory = deps/peers.sh && $(BENCH)/memory.py
bench.restart = deps/peers.sh && $(BUILD_BENCH) workload_load && $(BENCH)/restart.py --kiwi-binary $(SERVER)
bench.runtime = deps/install.sh bench-extra && \
  $(BUILD_BENCH) kiwi-server-plain-queue runtime_load priority_channel_bench && $(BENCH)/runtime.py --build build

bench: $(if $(filter-out peers listeners restart standby tiering,$(NAME)),,npm)
bench: test-deps programs ## compare with Valkey, Redis and Kvrocks (ARGS=--help; NAME=cluster, replication, listeners, cache, shards, standby, tiering, traces, memory, restart or runtime)
	@$(call named,peers) $(ARGS)
