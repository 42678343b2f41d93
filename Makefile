# The targets people use; `make help` lists them.
SHELL      := bash
.SHELLFLAGS := -eu -o pipefail -c
GO         ?= go
BIN        := build/tidewire
VERSION    := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
SOURCES    := $(shell find . -name '*.go' -not -name '*_test.go') go.mod go.sum deploy/monitoring/alerts.yaml $(wildcard broker/internal/frontend/console/dist/*)
# Unlike go tool, go run and go build take the compiler's flags from GOFLAGS, so the tools share compiled packages with the tests.
GOTESTSUM  := $(GO) run gotest.tools/gotestsum
GOTEST      = mkdir -p build && $(GOTESTSUM) --format pkgname --jsonfile build/$@.json --
# SLOWEST prints the slowest tests of the GOTEST before it.
SLOWEST     = @echo "the slowest tests:" && $(GOTESTSUM) tool slowest --num 30 --jsonfile build/$@.json | sed 's|^github.com/tidewire/tidewire/|  |'
FUZZTIME   ?= 30s

# By default, the race detector sleeps for a second before a program exits. It also maps new pages for its notes on each allocation above 64 KiB,
# and the page faults take up to a third of a test's processor time. Below the threshold it overwrites the old pages, which needs more memory.
export GORACE ?= atexit_sleep_ms=0 clear_shadow_mmap_threshold=67108864

.PHONY: series sim-crashes sim sim-planted kafka kafka-others kafka-franz nats nats-js nats-cli nats-others oidc mcp help demo build test test-system tools unit long others faults faults-core race race-core race-packages race-nodes lint smoke fuzz bench summary profile microbench nightly generate release clean console console-test deploy-check deploy-test

help: ## list these targets
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 16

build: $(BIN) ## build the binary into build/

$(BIN): $(SOURCES)
	$(GO) build -ldflags "-X main.commit=$(VERSION)" -o $@ ./cmd/tidewire

demo: build ## publish a text, kill the node, read everything back [NODES=3] [FILE=path] [KEEP=1]
	$(BIN) demo $(if $(NODES),--nodes $(NODES)) $(if $(FILE),--file "$(FILE)") $(if $(KEEP),--keep)

test: ## run the tests that need only Go and make, as any user: unit, nats, kafka
	$(MAKE) --no-print-directory --jobs 2 unit nats kafka # nats and kafka mostly wait

test-system: tools ## run the tests that take long, or need root or other programs: long, faults, race, sim-crashes, sim-planted, others
	@TAGS=faults,long test/stages long faults race-packages race-nodes sim-crashes sim-planted others

# nats-others runs alone: Watermill's suite prefetches messages and waits for the fsync of each ack. On a busy machine, their ack wait ends first.
others: ## run the tests with other programs: smoke, deploy-check, kafka-others, nats-js, nats-cli, nats-others, oidc, mcp
	$(MAKE) --no-print-directory --jobs 4 --output-sync smoke deploy-check kafka-others nats-js nats-cli oidc mcp # deploy-check compiles while the others wait
	$(MAKE) --no-print-directory nats-others

tools: ## install the programs that test-system needs; needs root
	@test/install-tools

# lint runs go vet, so the tests do without it: theirs would analyse all dependencies again.
# Most tests wait for disks or elections, so more packages run at once than there are cores, and the slowest begin first.
SLOW := ./cmd/tidewire ./raft/... ./storage ./internal/catalog
SLOW += $(addprefix ./broker/internal/,frontend/native frontend/httpapi node/manage frontend/nats frontend/kafka testing/integration/...)

unit: build ## run the Go tests without a build tag, which include the short end-to-end tests [TAGS=curl: also the HTTP guide]
	$(GOTEST) -vet=off -tags "$(TAGS)" -p 4 -timeout 30m ./test ./test/compat $(SLOW) ./...
	$(SLOWEST)
	cd bench/peers && $(GO) test -vet=off ./...

SYSTEM_TAGS := faults,python,long

# tagged returns a pattern for the tests in the directories $(2) whose files have a build tag that matches $(1).
tagged = ^($(shell grep -rlE --include='*_test.go' '^//go:build .*($(1))' $(2) | xargs sed -nE 's/^func (Test[A-Za-z0-9]+).*/\1/p' | paste -sd '|' -))$$

LONG = $(filter-out ./test/kafka/% ./test/nats/%,$(sort $(dir $(shell grep -rlE --include='*_test.go' '^//go:build .*long' .))))

long: build build/nats-server ## run the long end-to-end tests, and those that enumerate crashes
	$(GOTEST) -vet=off -tags long -timeout 30m -run '$(call tagged,long,$(LONG))' $(LONG)
	cd test/kafka && $(GO) test -count 1 -tags long -run '^TestLong' ./mirror
	cd test/nats && $(GO) test -count 1 -tags long -run '^TestLong' .

faults: build ## run the tests that cut networks and the power of disks, and the examples in Python; needs root
	$(GOTEST) -vet=off -tags $(SYSTEM_TAGS) -timeout 30m -run '$(call tagged,faults|python,test proto)' ./test ./proto/wire
	cd bench/peers && $(GO) test -vet=off -tags faults -run 'CountSyncs|Watcher' .

faults-core: ## run one test each of kills, power cuts and network partitions in a real cluster; needs root
	export TIDEWIRE_KILLS=4 TIDEWIRE_POWER_CUTS=4; $(GOTEST) -count 1 -vet=off -tags $(SYSTEM_TAGS) -run '^TestCluster(Kill|PowerCut|Partition)$$' ./test

sim: ## run clusters in virtual time: scripted tests and fixed seeds; or [SEEDS=n] [SEED=s] [RUN=regexp] [PKG=regexp] [REPLAY=1] [ARGS=flags]
	@$(GO) run ./broker/internal/testing/sim/run $(if $(SEEDS),-seeds '$(SEEDS)') $(if $(SEED),-seed '$(SEED)') $(if $(RUN),-run '$(value RUN)') \
		$(if $(PKG),-pkg '$(value PKG)') $(if $(REPLAY),-replay='$(REPLAY)') -- $(ARGS)

sim-crashes: ## crash a node at every disk step of a start, a join, a replacement and a removal; sim takes every fourth
	@$(GO) run ./broker/internal/testing/sim/run -pkg sim -run '^TestCrash' -seed 1 -seeds 4

sim-planted: ## check that the simulator finds the faults that are planted in a build
	@$(GO) run ./broker/internal/testing/sim/run -planted

series: ## check the forecasts and the detector of unusual traffic against real series: make series TIDEWIRE_SERIES=/absolute/path
	$(GO) test -count 1 -vet=off -tags series -v -run '^Test(Real|HeldOut)' ./internal/forecast ./broker/internal/observe/unusual

race: race-packages race-nodes ## run the tests under the race detector, some end-to-end tests too; needs a C compiler

# The packages that pass records between goroutines, the slowest first. Their tests include real clusters with consumers, moves and failover.
CONCURRENT := ./raft/... $(addprefix ./broker/internal/,frontend/native frontend/kafka node frontend/httpapi frontend/records frontend/nats/...)
CONCURRENT += $(addprefix ./broker/internal/testing/integration/,consume engine upkeep peer port replica)
CONCURRENT += ./internal/catalog ./client/go ./storage
CONCURRENT += $(addprefix ./broker/internal/,consume engine peer frontend/port replica placement replica/streamrules base/memory)

race-core: ## run the tests of the concurrent packages under the race detector; needs a C compiler
	$(GOTEST) -vet=off -race -p 4 -timeout 20m $(CONCURRENT)
	$(SLOWEST)

# With TAGS=faults, it also runs the tests that need root, and those with the constraint "sim || faults" in real time. The conformance table
# runs alone: its ten nodes share one process, and under the race detector they lose their leaders when that gets too little processor time.
# A test file has the constraint !race if its tests run on one goroutine, enumerate damage, or check only what commands print: unit or long runs them.
# The other tests wait more, so more packages run at once than in unit.
race-packages:
	$(GOTEST) -vet=off -race -tags faults -timeout 30m ./broker/internal/frontend/conformance
	$(GOTEST) -vet=off -race -tags "$(TAGS)" -p 5 -timeout 60m $(SLOW) $$($(GO) list -race ./... | grep -v -e /test -e /conformance)

race-nodes:
	$(GOTEST) -vet=off -race -tags long -timeout 20m -run '^(TestKill|TestTerm|TestFilters|TestResume|TestSlowReaders|TestMillion|TestDamage)$$' ./test

LINT_TAGS := $(SYSTEM_TAGS),nightly,sim,series,curl,oidc,mcp

lint: ## run gofmt, go vet and staticcheck
	@test -z "$$(gofmt -l $$(git ls-files '*.go' 2>/dev/null || find . -name '*.go'))" || { gofmt -d $$(git ls-files '*.go') | head -50; exit 1; }
	$(GO) vet -tags $(LINT_TAGS) ./...
	$(GO) build -o build/staticcheck honnef.co/go/tools/cmd/staticcheck
	GOGC=400 GOMEMLIMIT=3GiB build/staticcheck -tags $(LINT_TAGS) ./...
	cd bench/peers && $(GO) vet -tags faults ./... && GOGC=400 GOMEMLIMIT=3GiB ../../build/staticcheck -tags faults ./...

fuzz: ## run each fuzz target for FUZZTIME (30s)
	@for pkg in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' $$pkg | grep ^Fuzz || true); do \
			echo "$$pkg $$target"; $(GO) test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) $$pkg; \
		done; done

# nats-tests runs test/nats against a node and a NATS server with the flags $(1), and against a cluster with $(2), if given.
define nats-tests
	cd test/nats && $(GO) test -count 1 -vet=off $(1) .
	cd test/nats && ACCEPT_NODES=3 $(GO) test -count 1 -vet=off $(or $(2),$(1)) .
	cd test/nats && ACCEPT_SERVER=../../build/nats-server $(GO) test -count 1 -vet=off $(1) .
endef

# nats names the tests that it leaves to others, so no name makes a test miss every target.
nats: build build/nats-server $(if $(ALL),nats-cli) ## run Go programs written for NATS against a node, a cluster and a NATS server [ALL=1: also nats-cli]
	cd test/nats && $(GO) vet .
	$(call nats-tests,-skip '^Test(CLI|JavaScript|Other|Same|Cluster)',-skip '^Test(CLI|JavaScript|Other|Same)')
	cd test/nats && $(GO) test -count 1 -vet=off -run '^TestSame' .

nats-js: build build/nats-server test/nats/js/node_modules ## do the same with the JavaScript client; needs npm
	$(call nats-tests,-run '^TestJavaScript')

nats-cli: build build/nats-server build/nats ## do the same with the nats command
	$(call nats-tests,-run '^TestCLI')

nats-others: build build/nats-server build/prometheus-nats-exporter build/watermill-nats.test ## do the same with prometheus-nats-exporter and Watermill's own tests
	$(call nats-tests,-run '^TestOther')

build/prometheus-nats-exporter: test/nats/exporter.mod
	cd test/nats && $(GO) build -modfile=exporter.mod -o ../../$@ github.com/nats-io/prometheus-nats-exporter

build/watermill-nats.test: test/nats/watermill.mod
	cd test/nats && $(GO) test -c -vet=off -modfile=watermill.mod -o ../../$@ github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats

build/nats: test/nats/cli.mod
	cd test/nats && $(GO) build -modfile=cli.mod -o ../../$@ github.com/nats-io/natscli/nats

kafka: build ## run Go programs written for Kafka against clusters, also under kills and cuts, and test the mirror
	cd test/kafka && $(GO) vet -tags franz ./...
	cd test/kafka && $(GO) test -count 1 -vet=off -skip '^TestOther' ./...

kafka-others: build test/kafka/js/node_modules build/watermill-kafka.test ## do the same with KafkaJS, @platformatic/kafka, kcat, confluent-kafka, rsyslog and Watermill's own tests; needs make tools
	PATH=$$(deploy/tools/path kafka-python3 kafka-rsyslogd) && cd test/kafka && $(GO) test -count 1 -vet=off -run '^TestOther' .

build/watermill-kafka.test: test/kafka/watermill.mod
	cd test/kafka && $(GO) test -c -vet=off -modfile=watermill.mod -o ../../$@ github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka

kafka-franz: build ## run franz-go's own tests against a cluster [RUN=regexp]
	cd test/kafka && FRANZ_RUN='$(RUN)' $(GO) test -count 1 -vet=off -timeout 20m -tags franz -run '^TestFranzSuite$$' -v .

oidc: build test/oidc/js/node_modules ## sign in on every protocol with the tokens of a real OIDC issuer; needs make tools
	PATH=$$(deploy/tools/path kafka-python3) && $(GO) test -count 1 -vet=off -tags oidc ./test/oidc

mcp: build test/mcp/js/node_modules ## let the TypeScript MCP client undo a wrong quota through tidewire mcp; needs npm
	$(GO) test -count 1 -vet=off -tags mcp ./test/mcp

test/%/js/node_modules: test/%/js/package-lock.json
	cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund --loglevel error

# bench/peers is a separate module, so that its dependencies are not those of Tidewire.
build/peers: $(SOURCES) bench/peers/go.mod bench/peers/page.html
	cd bench/peers && $(GO) build -o ../../$@ .

build/nats-server: bench/peers/go.mod
	cd bench/peers && $(GO) build -o ../../$@ github.com/nats-io/nats-server/v2

bench: build build/peers build/nats-server ## compare Tidewire with the floor, JetStream, Redis and RabbitMQ; results in build/bench [NODES=1|3] [QUICK=1] [ALL=1] [CASES=regexp] [EVENTS=all|freeze,copy] [ROUNDS=3] [DIR=disk] [SYSTEMS=tidewire] [BASE=binary] [DURATION=1.5s]
	build/peers $(if $(NODES),-nodes $(NODES)) $(if $(QUICK),-quick) $(if $(ALL),-all) $(if $(CASES),-cases "$(CASES)") $(if $(ROUNDS),-rounds $(ROUNDS)) $(if $(DIR),-dir "$(DIR)") \
		$(if $(SYSTEMS),-systems "$(SYSTEMS)") $(if $(BASE),-base "$(BASE)") $(if $(DURATION),-duration $(DURATION)) $(if $(EVENTS),-events "$(EVENTS)")

summary: build/peers ## make one Markdown table from several runs of bench: make summary RUNS="first.json second.json"
	build/peers -summary $(RUNS)

profile: build build/peers ## profile node and client during a case of bench, into build/profile: make profile CASE="1024 in flight" [NODES=3]
	build/peers $(if $(NODES),-nodes $(NODES)) -profile "$(CASE)"

# These cases use every client of every system, and each way to measure, except the slow steady cases with partitions.
SMOKE := ^1 in flight|1024 in flight|batching, 1 connection|end to end at|replay of 1 of|replay, 1 KiB|acknowledges each|get by key|to a quarter|recycled segments|idle streams|GB under|nats.go, ordered|quiet stream

smoke: build build/peers build/nats-server ## run a short round of the cases of bench; needs redis-server
	build/peers -nodes 1 -quick -cases "$(SMOKE)" -out build/smoke > build/smoke.txt || { cat build/smoke.txt; exit 1; }
	build/peers -nodes 3 -quick -cases "end to end" -out build/smoke > build/smoke.txt || { cat build/smoke.txt; exit 1; }

microbench: ## run the Go benchmarks ten times, and summarize them with benchstat
	@mkdir -p build
	$(GO) test -run '^$$' -bench . -benchmem -count 10 ./proto/wire ./storage ./raft/... ./client/go | tee build/microbench.txt
	$(GO) tool benchstat build/microbench.txt

nightly: build ## what is too long for test: 500 power cuts, 200 kills, fuzzing, 2 GiB restart; writes build/nightly.md
	$(GO) run ./test/nightly

deploy-check: build ## check packages, charts and modules in deploy/ quickly: deploy/*/check.sh
	deploy/tools/each check.sh 4

deploy-test: build ## test them with the real tools, which takes long: deploy/*/test.sh; needs root
	deploy/tools/each test.sh

generate: ## generate the Go code and the references from the .proto files
	cd proto/gen && $(GO) run .
	$(GO) test ./proto/admin/v1 -update

CONSOLE := broker/internal/frontend/console/ui

# npm writes this file last, so an install that has failed runs again.
$(CONSOLE)/node_modules/.package-lock.json: $(CONSOLE)/package-lock.json
	cd $(CONSOLE) && npm ci --no-audit --no-fund

console: $(CONSOLE)/node_modules/.package-lock.json ## build the files of the console from their sources; needs Node.js and npm
	node $(CONSOLE)/build.js

console-test: console test/oidc/js/node_modules ## test the console in Chromium; screenshots in build/console [CHROMIUM=path]
	$(MAKE) build
	cd $(CONSOLE) && node --test --test-concurrency=1 --test-reporter=spec test/*.test.js

release: ## build archives, packages, the image, an SBOM and checksums into build/release/ [PLATFORMS=linux/amd64,…] [ONLY=archive,deb,rpm,image]
	cd deploy/packages && $(GO) run . -commit "$(VERSION)" $(if $(PLATFORMS),-platforms "$(PLATFORMS)") $(if $(ONLY),-only "$(ONLY)")

clean: ## remove build/
	rm -rf build
