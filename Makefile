# The one entry point, for people and for CI. `make` lists the targets.
SHELL := /bin/bash
JOBS ?= $(shell nproc)
# Tests mostly wait for elections, syncs and timeouts, so five of them share two cores.
TEST_JOBS ?= $(shell echo $$((5 * $(JOBS) / 2)))
CONF ?= conf/kiwi.conf
export WERROR ?= OFF
PYTHON ?= /usr/bin/python3

CONFIGURE = cmake --log-level=WARNING >/dev/null --preset
NINJA = ninja -j$(JOBS) -C
CTEST_JOBS = $(TEST_JOBS)
CTEST = ctest --output-on-failure --no-tests=error --timeout 900 -j$(CTEST_JOBS) --test-dir
PYTEST = $(PYTHON) -m pytest -q -n $(TEST_JOBS) $(if $(TLS),--tls) $(ARGS)
SOAK = $(PYTHON) -m pytest --soak -sv $(if $(SEED),--seed=$(SEED)) $(if $(TLS),--tls) $(ARGS)
TCL = $(PYTEST) tcl-compat/tcl_suite_test.py $(addprefix --tcl-unit=,$(UNIT))
CHECK = $(PYTHON) utils/check.py --jobs $(JOBS)
SERVER = build/src/kiwi-server
# The benchmarks import tests/testing.
export PYTHONPATH := $(CURDIR)/tests

# No target is a file. Ninja builds in parallel; the targets themselves share the build directory.
.PHONY: $(shell sed -n 's/^\([a-z][a-z -]*\):.*/\1/p' Makefile)
.NOTPARALLEL:

help:
	@awk -F':.*## ' '/^### /{print "\n" substr($$0, 5)} /^[a-z-]+:.*## /{printf "  %-14s %s\n", $$1, $$2}' Makefile

configure-server:
	@deps/install.sh build
	@test -f build/build.ninja || $(CONFIGURE) default -DBUILD_TESTING=OFF

test-deps:
	@deps/install.sh build test
	@deps/reference.sh

# Debian's npm conflicts with other distributions of Node.js, so an existing one stays.
npm:
	@command -v npm >/dev/null || deps/install.sh npm

configure-tests: test-deps
	@$(CONFIGURE) default -DBUILD_TESTING=ON

configure-bench: test-deps
	@deps/install.sh bench
	@$(CONFIGURE) default -DKIWI_BENCHMARKS=ON

# CMake would drop the options of the preset if the folder was made with another compiler, hence --fresh.
configure-asan configure-tsan configure-fuzz: configure-%:
	@deps/install.sh build test bench sanitizers
	@$(CONFIGURE) $* --fresh

configure-check: configure-asan
	@deps/install.sh check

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

package: programs ## make a Debian package in build/package (REVISION=2 MAINTAINER="Name <address>")
	@deps/install.sh package
	@utils/deploy/package.sh build

image: ## build the container image with buildah (IMAGE=kiwi BASE=debian:13-slim ARGS="--isolation chroot")
	@deps/install.sh image
	@buildah build --format docker -f utils/deploy/Containerfile -t $(or $(IMAGE),kiwi) \
	  $(if $(BASE),--build-arg BASE=$(BASE)) $(ARGS) .

clean: ## remove all build directories
	@rm -rf build build-*/

### Test

test: build ## test every part of Kiwi (ARGS go to pytest)
	@$(CTEST) build
	@$(PYTEST) -m "not slow"

test-slow: npm build ## run the slow tests, except those that need the whole machine
	@$(NINJA) build kiwi-sim-mutants
	@build/tests/sim/kiwi-sim-mutants --seeds 200
	@$(PYTEST) -m "slow and not exclusive"

test-exclusive: build ## run the slow tests that need the whole machine
	@$(PYTEST) -m exclusive

test-all: test test-slow test-exclusive ## run all three

test-shards: build ## run all tests of shards, including the long ones (SEED=7 TLS=1)
	@deps/peers.sh
	@$(SOAK) tests/integration/shards

test-asan: ## run the unit and command tests and a slice of the matrix under AddressSanitizer and UBSan (CELLS=1200 TESTS=tests/integration/cluster)
test-tsan: ## run the unit and command tests under ThreadSanitizer
test-asan test-tsan: export ASAN_OPTIONS ?= detect_stack_use_after_return=1
# Objects of the keyspace hold their pointers unaligned, and a stopping server does not free them.
test-asan: export LSAN_OPTIONS = use_unaligned=1
test-asan: MATRIX = tests/integration/matrix $(addprefix --cells=,$(CELLS))
test-asan test-tsan: export UBSAN_OPTIONS = print_stacktrace=1
test-asan test-tsan: export TSAN_OPTIONS = halt_on_error=1 die_after_fork=0 suppressions=$(CURDIR)/utils/tsan.supp
# Under ThreadSanitizer the unit tests are CPU-bound, and time out if they share cores.
test-tsan: CTEST_JOBS = $(JOBS)
test-asan test-tsan: test-%: test-deps configure-%
	@$(NINJA) build-$* $(if $(TESTS),all,kiwi-server kiwi-ctl unit_tests)
	@$(CTEST) build-$* -L unit
	@$(PYTEST) --build-dir=build-$* -m "not slow" $(or $(TESTS),$(MATRIX) tests/integration/commands)

test-fresh: ## run `make run` and `make test` in minimal Debian roots (RELEASES="bookworm:user trixie" KEEP=1)
	@utils/fresh_root.sh $(if $(KEEP),--keep) $(or $(RELEASES),bookworm:user trixie)

test-helm: test-deps programs ## run the Helm chart against a real Kubernetes API server (needs root and micromamba)
	@deps/kubernetes.sh
	@unshare --net $(SOAK) tests/kubernetes

test-package: test-deps programs ## install, run, upgrade and purge the package under systemd in a minimal Debian (as root)
	@deps/install.sh package fresh test-package
	@$(SOAK) tests/deploy/package_test.py

test-image: test-deps $(if $(PREBUILT),programs) ## build the image, and run it and the compose file (as root; needs micromamba; PREBUILT=1)
	@deps/install.sh package fresh image test-image
	@test -d .cache/compose || micromamba create -q -y -p $(CURDIR)/.cache/compose -c conda-forge docker-compose
	@$(SOAK) tests/deploy/image_test.py

tcl: test-deps programs ## run Valkey 8.1's own test suite (UNIT=unit/type/string MODE=follower TLS=1)
	@$(TCL) $(addprefix --tcl-mode=,$(MODE))

tcl-valkey: test-deps programs ## run Valkey 9.1's suite and count the passes (UNIT=unit/geo MODE=follower)
	@deps/reference.sh 9.1
	@$(TCL) --tcl-suite=9.1 --tcl-mode=$(or $(MODE),standalone)

coverage: COVERED = unit_$(firstword $(subst /, ,$(ONLY)))
coverage: test-deps ## measure the coverage of the unit tests and the simulator (ONLY=raft/core)
	@$(CONFIGURE) coverage
	@$(NINJA) build-coverage kiwi-sim $(if $(ONLY),$(COVERED),unit_tests)
	@find build-coverage -name '*.gcda' -delete
	@$(CTEST) build-coverage -L unit $(if $(ONLY),-R '^$(COVERED)$$')
	@build-coverage/tests/sim/kiwi-sim --seeds 200 --events 5000
	@utils/coverage.py --build build-coverage --lines-min src/raft/core/=95 $(if $(ONLY),--only src/$(ONLY)/ --files --missing)

### Sources and documents

check: configure-check ## check format, layers, links, Python and thread safety; lint the latest changes
	@$(CHECK) $(ARGS)

lint-all: configure-check ## run clang-tidy on all of src and examples, and compile each of their files alone
	@$(CHECK) --only includes tidy --all

fmt: ## format all C++ files in place
	@deps/install.sh check
	@git ls-files -co --exclude-standard '*.cc' '*.h' | xargs clang-format-19 -i

docs: test-deps programs ## generate docs/reference from the command and option tables
	@$(PYTHON) utils/generate_reference.py --server $(SERVER)

manifests: ## render utils/deploy/kubernetes/kiwi.yaml from the Helm chart (needs micromamba)
	@deps/kubernetes.sh
	@$(PYTHON) tests/kubernetes/manifests.py

pictures: test-deps programs ## draw docs/grafana/*.png from a cluster under load and faults (4 minutes)
	@deps/install.sh docs
	@$(PYTHON) tests/monitoring/draw_dashboards.py --server $(SERVER)

### Long runs

nightly: ## run what .ci/run has no time for, and print one table (ROWS="tsan fuzz")
	@.ci/nightly $(ROWS)

model: test-deps programs ## compare random commands with Valkey and between nodes (SECONDS=3600 SEED=7; default: no end)
	@$(SOAK) tests/integration/commands/model_test.py --seconds=$(or $(SECONDS),inf)

matrix: test-deps programs ## compare every command with Valkey in all pairs of context, condition and size (SEED=7)
	@$(PYTEST) --soak --seed=$(or $(SEED),$$RANDOM) tests/integration/matrix --ignore=tests/integration/matrix/cost_test.py

roundtrip: test-deps programs ## save and load random data, users and options in every format (SECONDS=600 SEED=7)
	@$(SOAK) tests/integration/durability/roundtrip_test.py --seconds=$(or $(SECONDS),600)

migration: test-deps programs ## migrate from Redis, Valkey and Kvrocks, and back, under writes and interrupts (needs micromamba; SEED=7)
	@deps/peers.sh redis-6.2 redis-7.0 kvrocks
	@$(SOAK) tests/integration/tools/migration_test.py tests/integration/tools/import_test.py \
	  tests/integration/tools/json_import_test.py tests/integration/durability/rdb_file_test.py

test-upgrade: test-deps programs ## build version 0.9, and upgrade its clusters node by node under load
	@deps/older_server.sh
	@$(PYTEST) --older-server=.cache/kiwi-0.9/build/src/kiwi-server tests/integration/cluster/json_upgrade_test.py \
	  tests/integration/search/search_cluster_test.py \
	  tests/integration/operations/rolling_restart_test.py \
	  tests/integration/shards/busy_migration_test.py::test_writes_are_repeated_at_the_level_of_the_source \
	  tests/integration/shards/sharded_search_test.py::test_a_shard_gets_the_indexes_after_its_upgrade

test-s3: test-deps programs ## back up to SeaweedFS, kill it and the archiver under load, and restore (needs micromamba)
	@deps/peers.sh seaweedfs
	@$(SOAK) tests/integration/durability/bucket_test.py

sim: configure-tests ## run the Raft simulator (SEEDS=10000 EVENTS=5000, or SEED=7 TRACE=1)
	@$(NINJA) build kiwi-sim
	@build/tests/sim/kiwi-sim $(or $(ARGS),$(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),10000) --report) \
	  --events $(or $(EVENTS),5000) $(if $(TRACE),--trace))

sim-mutants: configure-tests ## plant bugs in Raft and failover; the simulator must find each
	@$(NINJA) build kiwi-sim-mutants
	@build/tests/sim/kiwi-sim-mutants $(ARGS)

sim-identity: configure-tests ## simulate operators: all sequences of five actions, and random ones (DEPTH=5 SEEDS=100000)
	@$(NINJA) build kiwi-identity-sim
	@for layout in files chart shards cache; do build/tests/identity_sim/kiwi-identity-sim --all $$layout $(or $(DEPTH),5) || exit; done
	@build/tests/identity_sim/kiwi-identity-sim --seeds 0 $(or $(SEEDS),100000)
	@build/tests/identity_sim/kiwi-identity-sim --caches 0 $(or $(SEEDS),100000)

crash: configure-tests ## kill -9 under load and during snapshots (BACKEND=lmdb for the example; TLS=1 ARGS=--encrypt)
	@$(NINJA) build kiwi-server $(if $(BACKEND),kiwi-server-$(BACKEND))
	@$(SOAK) tests/integration/durability -k "$(if $(BACKEND),example_backend and $(BACKEND),not example_backend and not whole_table)"

power: test-deps programs ## cut the power in every scenario, on a strict disk, ext4 and XFS (as root; CUTS=2000 SEED=7 TLS=1 ARGS="-k steady")
	@deps/install.sh power
	@$(PYTEST) --soak --fail-on-skip $(if $(SEED),--seed=$(SEED)) $(if $(CUTS),--cuts=$(CUTS)) tests/power

scale: test-deps programs ## follow the runbooks with gigabytes, under writes (as root; LAYOUTS="single=8192 cluster shards" ARGS=--help)
	@$(PYTHON) -m scale.run $(LAYOUTS) $(ARGS)

damage: configure-tests ## damage each kind of file in each way, on members and on a single node
	@$(NINJA) build kiwi-server
	@$(SOAK) tests/integration/durability/repair_test.py

chaos: configure-tests programs ## check linearizability under faults (SECONDS=600 SEED=7 NODES=5 SHARDS=3 TLS=1 ARGS=--readindex)
	@$(NINJA) build linearize
	@$(SOAK) $(if $(SHARDS),tests/chaos/sharded_chaos_test.py --shards=$(SHARDS),tests/chaos/chaos_test.py) \
	  --seconds=$(or $(SECONDS),60) --nodes=$(or $(NODES),3)

search: test-deps programs ## judge queries by a model, under faults, and with gigabytes (SECONDS=600 for each run; MEGABYTES=4096 SEED=7)
	@$(SOAK) tests/integration/search/search_model_test.py tests/chaos/search_chaos_test.py --seconds=$(or $(SECONDS),60)
	@$(SOAK) tests/integration/search/search_size_test.py --megabytes=$(or $(MEGABYTES),2048)

soak: configure-tests ## run a mixed load through six faults and a rolling upgrade (SECONDS=1800 TLS=1)
	@$(NINJA) build kiwi-server kiwi-server-next
	@$(SOAK) tests/chaos/soak_test.py --seconds=$(or $(SECONDS),1800)

failovers: test-deps programs ## change the leader 200 times under load; clients must notice nothing
	@$(SOAK) tests/chaos/leader_changes_test.py

queues: test-deps programs ## let a thousand workers take jobs while nodes are killed (SECONDS=60)
	@$(SOAK) tests/chaos/queues_test.py --seconds=$(or $(SECONDS),60)

hostile: test-deps programs ## watch memory, descriptors and latency under hostile clients (SECONDS=1800)
	@$(SOAK) tests/integration/limits/hostile_load_test.py --seconds=$(or $(SECONDS),1800)

alerts: test-deps programs ## break a cluster in ten ways and wait for its alerts (ARGS="-k slow_disk")
	@$(SOAK) tests/monitoring/alerts_test.py

otlp: test-deps programs ## check the exported spans with OpenTelemetry's own decoder (needs micromamba)
	@test -x .cache/otlp/bin/python || micromamba create -q -y -p "$(CURDIR)/.cache/otlp" -c conda-forge opentelemetry-proto
	@$(SOAK) tests/integration/operations/spans_test.py

status-page: test-deps programs ## watch a fault and a leader change in Chromium; writes build/status-page.png
	@deps/install.sh browser
	@$(SOAK) tests/monitoring/status_page_test.py

# LangGraph needs a Node.js that can require() an ES module, which is 20.19, 22.12 or later.
clients: npm test-deps programs ## run BullMQ, Sidekiq, LangGraph and others through failovers (needs micromamba; ROUNDS=2 ARGS="-k bullmq")
	@deps/install.sh clients
	@deps/go_redis.sh
	@test -x .cache/redisvl/bin/python || micromamba create -q -y -p "$(CURDIR)/.cache/redisvl" -c conda-forge redisvl=0.16.0
	@node -e 'process.exit(process.features.require_module ? 0 : 1)' || test -x .cache/nodejs/bin/node || \
	  micromamba create -q -y -p "$(CURDIR)/.cache/nodejs" -c conda-forge nodejs=22
	@PATH="$(CURDIR)/.cache/nodejs/bin:$$PATH" $(SOAK) tests/clients --rounds=$(or $(ROUNDS),2)

fuzz: configure-fuzz ## fuzz scripts and each decoder of outside bytes (SECONDS_EACH=60 ONLY=script_fuzz)
	@$(NINJA) build-fuzz $(or $(ONLY),fuzzers)
	@utils/fuzz.py --build build-fuzz --jobs $(JOBS) --seconds $(or $(SECONDS_EACH),60) $(addprefix --only=,$(ONLY))

scripts: build ## compare random Lua programs with Valkey (SEED=7)
	@$(SOAK) tests/integration/commands/lua_test.py

json-suites: test-deps programs ## run JSONTestSuite and the JSONPath compliance suite (SUITES=folder; see the test's header)
	@$(SOAK) --fail-on-skip $(addprefix --suites=,$(SUITES)) tests/integration/commands/json_suites_test.py

search-suites: test-deps programs ## replay recorded replies of FT.SEARCH (SUITES=folder; see the test's header)
	@$(SOAK) --fail-on-skip $(addprefix --suites=,$(SUITES)) tests/integration/commands/search_suites_test.py

redis-8: test-deps programs ## compare streams, hash fields and newer commands with Redis 8.8 (needs micromamba; SEED=7)
	@deps/peers.sh
	@$(SOAK) tests/integration/commands/redis_8_test.py tests/integration/commands/redis_model_test.py

bounds: test-deps programs ## compare the time and memory of every command and value with its charge (SEED=7)
	@$(SOAK) tests/integration/matrix/cost_test.py

### Benchmarks, which update docs/performance.md and docs/performance-details.md

bench: npm configure-bench ## compare with Valkey, Redis and Kvrocks (ARGS="--peers valkey --only set") or another build (ARGS="--against BINARY")
	@deps/peers.sh kvrocks
	@$(NINJA) build kiwi-server workload_load
	@$(PYTHON) tests/bench/run.py --kiwi-binary $(SERVER) $(ARGS)

bench-cluster: configure-bench ## compare three nodes with etcd, and with Redis and WAIT (ARGS=--quick)
	@deps/install.sh bench-extra
	@$(NINJA) build kiwi-server cluster_load
	@$(PYTHON) tests/bench/cluster.py --kiwi-binary $(SERVER) --load-client build/tests/bench/cluster_load $(ARGS)

bench-shards: test-deps programs ## migrate 1 GB beside Valkey, and measure the cost of a write on three shards (ARGS=--quick)
	@deps/peers.sh
	@$(PYTHON) tests/bench/shards.py $(ARGS)

bench-traces: test-deps programs ## replay cache traces through Kiwi and Valkey, and plot the misses (TRACES=folder ARGS="--seconds 60")
	@deps/peers.sh
	@$(PYTHON) tests/bench/traces.py $(TRACES) $(ARGS)

bench-memory: test-deps programs ## compare the bytes of a key with Valkey's, by type and size (ARGS="--only hash")
	@deps/peers.sh
	@$(PYTHON) tests/bench/memory.py $(ARGS)

bench-restart: npm configure-bench ## compare the time of a restart with Valkey's (ARGS="--together --seconds 60")
	@deps/peers.sh
	@$(NINJA) build kiwi-server workload_load
	@$(PYTHON) tests/bench/restart.py --kiwi-binary $(SERVER) $(ARGS)

bench-runtime: configure-bench ## measure priorities, thread pools and 10,000 connections (ARGS="--quick --only steps")
	@deps/install.sh bench-extra
	@$(NINJA) build kiwi-server kiwi-server-plain-queue runtime_load priority_channel_bench
	@$(PYTHON) tests/bench/runtime.py --build build $(ARGS)
