# Onelease. `make help` lists the targets.

# Each set of flags compiles every package again, so there are only two:
# $(RACE) for test-race, and $(PROGRAM) for all other tests and for programs, as packaging/build.sh
# and tests build them (test/programs). It omits the debugger's data, which no program keeps.
# The race detector leaves out the arithmetic of cryptography, which shares nothing and would take
# up to twenty times as long.
RACE := CGO_ENABLED=1 GOFLAGS="$$GOFLAGS -trimpath -race -gcflags=all=-dwarf=false -gcflags=crypto/internal/fips140/...=-race=0 -gcflags=golang.org/x/crypto/...=-race=0"
PROGRAM := CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false -gcflags=all=-dwarf=false'
# By default a process with the race detector waits for a second before it ends.
export GORACE ?= atexit_sleep_ms=0

# These add the slow or the long tests to those that the caller has enabled: see test/switches.
SLOW := ONELEASE_TEST="slow,$$ONELEASE_TEST"
LONG := ONELEASE_TEST="long,$$ONELEASE_TEST"

TOOL := go tool -modfile=tools/go.mod
PROTOS := backend/pluginpb/plugin.proto balancer/controlpb/control.proto balancer/cluster/clusterpb/cluster.proto internal/cluster/nodepb/nodes.proto internal/cluster/reloadpb/reload.proto internal/cluster/visitorpb/visitors.proto raftstate/statepb/state.proto
TESTLOG := $(PROGRAM) go -C tools run ./testlog

# Stage NAME is the target test-NAME. tools/testlog/stages.go assigns each test to one.
CI_STAGES := quick privileged promises concurrent edges changes
# This one runs on a virtual clock, so it can take the processor time that the others leave.
CI_BACKGROUND_STAGE := long
I2PD_STAGES := i2pd-machines i2pd-own i2pd-patient i2pd-stock i2pd-protocols i2pd-clients i2pd-mainjob i2pd-restarts

# The release check has three phases. Each runs its lanes concurrently, and a lane its stages one at a time.
# The race detector slows the tests of whole clusters so much that further networks of real routers would starve them.
RACE_LANE := race
LONGRUN_LANE := longrun
# The lanes of the second phase mostly wait for clocks.
WHOLE_LANE := whole page samclients
CHANGES_LANE := all-changes upgrade
UNITS_LANE := edge-units units i2pd-protocols released-pages
ROUTERS_LANE := i2pd-own i2pd-machines i2pd-clients
# The third phase needs an idle machine.
LAST_LANE := samconform i2pd-restarts
# These do not depend on real time, and take the processor time that the first two phases leave.
BACKGROUND_LANE := simulations scale cross
RELEASE_STAGES := $(RACE_LANE) $(LONGRUN_LANE) $(WHOLE_LANE) $(CHANGES_LANE) $(UNITS_LANE) $(ROUTERS_LANE) $(LAST_LANE) $(BACKGROUND_LANE)
# These test I2CP routers and separate processes.
OTHER_MODE_STAGES := i2pd-patient i2pd-stock i2pd-mainjob roles
STAGES := $(RELEASE_STAGES)

.PHONY: help
help: ## List the targets
	@echo 'To begin with:'
	@for target in $(FIRST_TARGETS); do $(TARGETS) | grep "^  $$target "; done
	@printf '\nSingle stages, benchmarks and tools:\n'
	@$(TARGETS) | grep -v $(FIRST_TARGETS:%=-e '^  % ')

FIRST_TARGETS := demo build test package lint test-ci test-release
TARGETS := grep -hE '^[a-z0-9-]+:.*\#\#' $(MAKEFILE_LIST) | sed -E 's/^/  /; s/:.*\#\# /\t/' | expand -t 24

.PHONY: build
build: ## Build bin/onelease
	@tools/build.sh

.PHONY: demo
demo: build ## Run the demo: three machines release a plugin, and lose their leader
	@bin/onelease demo

# Many tests wait for clocks, so more run at a time than there are cores, the longest first. Vet is
# part of lint. TESTFLAGS takes further flags, such as -v. No target uses cached results, since the cache
# does not see the programs that tests build. DESIGN.md explains what "test" leaves to "test-quick".
.PHONY: test test-quick
test: ## The quick tests, without the packages that take longest to build; needs only Go
	$(COMPILER_GC) $(PROGRAM) go test $(QUICK) $(TESTFLAGS) \
		$(EARLY) $(addprefix ./test/,docs embedded packaging programs) $$($(WITH_TESTS) | grep -v -e /test/ -e /internal/app/process/)
	$(COMPILER_GC) $(PROGRAM) go -C tools test $(QUICK) $(TESTFLAGS) ./...

# This runs the command that a newcomer types. Only the compiler's flags differ: see DESIGN.md.
test-quick: ## A plain "go test ./...", the slow tests and those of the tools; needs only Go
	go clean -testcache
	$(PROGRAM) go test $(TESTFLAGS) ./...
	$(SLOW) $(COMPILER_GC) $(PROGRAM) go test $(QUICK) $(TESTFLAGS) $$($(TESTLOG) select slow .)
	$(COMPILER_GC) $(PROGRAM) go -C tools test $(QUICK) $(TESTFLAGS) ./...

# The compiler and the linker collect garbage only near this limit. The tests run with Go's defaults, as programs do.
COMPILER_GC := GOGC=off GOMEMLIMIT=400MiB
DEFAULT_GC := -exec 'env -u GOGC -u GOMEMLIMIT'
QUICK := -vet=off -count=1 -p 4 -timeout 60m $(DEFAULT_GC)
WITH_TESTS := go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...

EARLY := $(addprefix ./,cmd/onelease backend/plugin raftstate balancer/cluster internal/app/demo i2p/simnet plugins/sambridge backend)
# Simulations are limited by the processor, so they run without the race detector.
SIMULATIONS := ./test/faults ./test/roles ./test/simulated ./test/observer ./test/overload ./test/protections

.PHONY: test-ci test-release test-other-modes test-upgrade test-all-changes test-cross
test-ci: ## The tests of .ci/run, which every change must pass; needs root
	$(TESTLOG) covers $(CI_STAGES) $(CI_BACKGROUND_STAGE) $(RELEASE_STAGES) $(OTHER_MODE_STAGES)
	nice -n 19 .ci/stages $(CI_BACKGROUND_STAGE) & status=0; .ci/stages $(CI_STAGES) || status=1; wait $$! && exit $$status
test-release: ## The slower tests that a release must pass; STAGES=race selects one stage; needs root
	.ci/install release
	nice -n 19 $(call lanes,BACKGROUND) & status=0; \
	$(call lanes,RACE LONGRUN) || status=1; \
	$(call lanes,WHOLE CHANGES UNITS ROUTERS) || status=1; \
	wait $$! || status=1; \
	$(call lanes,LAST) || status=1; \
	.ci/lanes '$(filter-out $(RELEASE_STAGES),$(STAGES))' && exit $$status
lanes = .ci/lanes $(foreach lane,$(1),'$(filter $(STAGES),$($(lane)_LANE))')
test-other-modes: ## The stages of I2CP routers and separate processes, for a release that changes their code; needs root
	$(MAKE) test-release STAGES='$(OTHER_MODE_STAGES)'
test-upgrade: soak-upgrade
test-all-changes: soak-changes
test-cross: cross

# The user cannot add to root's build cache, which the later stages need, so root compiles first.
.PHONY: test-quick-as-user
test-quick-as-user: ## test-quick as a user without root, whose umask is 002; needs root
	$(COMPILER_GC) $(PROGRAM) go list -export -test ./... >/dev/null
	$(COMPILER_GC) $(PROGRAM) go -C tools list -export -test ./... >/dev/null
	ONELEASE_TEST=tools test/asuser.sh make test-quick TESTFLAGS='$(TESTFLAGS)'

.PHONY: test-privileged test-released-pages
test-privileged: ## The quick tests that need root, and the tutorial as an ordinary user
test-released-pages: ## The plugins, tutorials and deployment pages of the releases since 0.6 with today's program; needs root and the git history
test-privileged test-released-pages: test-%:
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) $$($(TESTLOG) select $* .)

.PHONY: test-promises
test-promises: ## Programs and stored data of the releases; see also apidiff
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -parallel 8 $(TESTFLAGS) ./test/released/...

# The packages whose goroutines share state, and those that run them as whole machines.
CONCURRENT := $(addprefix ./,backend/... balancer/... frontend/... raftstate machine plugins/... internal/site internal/lib/... \
	internal/ownrouter/... internal/app/process/backendprocess internal/app/process/clustermember internal/app/process/upprocess \
	i2p/endpoint i2p/i2cp i2p/ratchet i2p/router/... i2p/sam i2p/streaming)

# With the race detector these take too long for .ci/run. test-race runs them.
SLOW_WITH_RACE := TestSlowPeersSlowNobodyElse TestLongerPathsEndTheLimit TestCrowdLeavesDownloadsRunning TestCrowdKeepsTheLineBusy
SLOW_WITH_RACE += TestPagesAreWhole TestIdleSiteRefusesNobody TestNewSiteRefusesNobody TestSuddenCrowdIsRefusedInTime TestBurstOnAFreeLineIsServed
SLOW_WITH_RACE += TestBusyPluginIsNotRestarted TestOnlyPluginsWithDataPause TestSameAsDirect
SLOW_WITH_RACE += TestColdStarts TestEdgeFailures TestChangedPoolKeepsLeases TestTunnelsAvoidOtherEdges TestTunnelsPassTheEdge
SLOW_WITH_RACE += TestLeasesStaySpread TestPlannedChanges TestScheduleIgnoresRouters TestFloodfillsKeepTheLeaseSet

.PHONY: test-concurrent
test-concurrent: ## The quick and slow tests of concurrent code with the race detector; needs a C compiler
	$(SLOW) GOGC=400 $(RACE) go test -vet=off -count=1 -p 3 $(DEFAULT_GC) -skip '^($(subst $() ,|,$(SLOW_WITH_RACE)))$$' $(TESTFLAGS) $(CONCURRENT)

.PHONY: test-whole
test-whole: ## The long tests that have no other stage, without the race detector; needs root for some
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -p 3 -timeout 60m $(TESTFLAGS) $$($(TESTLOG) select whole .)

# The suite's routers are in its own process, and count as lost if that lags by 2 s.
.PHONY: test-samconform
test-samconform: ## The SAM suite against the bridge and the service sam, with and without the race detector; needs an idle machine
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) $$($(TESTLOG) select samconform .)
	$(LONG) $(RACE) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) ./test/samconform

# With the race detector each of these needs both cores, or its nodes take each other for lost.
ALONE_WITH_RACE := $(addprefix ./test/,cluster contract lifecycle)

# test/node takes long, so it starts first.
.PHONY: test-race tests
test-race: ## The tests with the race detector that test-concurrent and test-samconform leave out; needs a C compiler, and root for some
	$(LONG) $(RACE) go test -vet=off -count=1 -p 3 -timeout 60m $(TESTFLAGS) \
		-run "^($$($(TESTLOG) names whole privileged)|$(subst $() ,|,$(SLOW_WITH_RACE)))$$" $(CONCURRENT)
	$(LONG) $(RACE) go test -vet=off -count=1 -p 3 -timeout 60m $(TESTFLAGS) \
		./test/node $$(go list ./... | grep -vxF "$$(go list $(CONCURRENT) $(SIMULATIONS) ./test/changes ./test/samconform $(ALONE_WITH_RACE))")
	$(LONG) $(RACE) go test -vet=off -count=1 -p 1 -timeout 30m $(TESTFLAGS) $(ALONE_WITH_RACE)
tests: test-concurrent test-race test-samconform

.PHONY: test-long test-simulations
test-long: ## Faults, overload and hours of a simulated network, on a virtual clock
test-simulations: ## The simulations that take too long for test-long
test-long test-simulations: test-%:
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 3h $(TESTFLAGS) $$($(TESTLOG) select $* .)

.PHONY: test-scale
test-scale: ## A hundred machines, and the traffic of thirty machines and of ten sites, on a virtual clock; needs 5 GB
	$(LONG) ONELEASE_SCALE=100 $(PROGRAM) go test -vet=off -count=1 -timeout 3h $(TESTFLAGS) -run '^TestScale' ./test/faults

.PHONY: test-roles
test-roles: ## Faults among separate balancers, frontends and backends, on a virtual clock
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 25m $(TESTFLAGS) ./test/roles

.PHONY: test-changes
test-changes: ## Reloads and revisions with faults and crashes, compared with fresh starts
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 15m $(TESTFLAGS) ./test/changes

.PHONY: soak-changes
soak-changes: ## The same with 100 seeds
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 3h -v -run '^TestSoakChanges$$' ./test/changes

.PHONY: soak-faults
soak-faults: ## 200 seeds of faults in a whole cluster, all faults of disks, and 100 hung leaders, on a virtual clock
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 3h -v -run '^Test(SoakFaults|HungDisk.*|SlowDisks.*|EachDamagedFile.*|RestoreWaits.*|DamageCosts.*|DeploymentFaults|NoElectionsAtAnyDistance|LeadingMachineIsLost|HungLeaderKeepsOwner)$$' ./test/faults ./test/roles ./test/protections

.PHONY: soak-disturbances
soak-disturbances: ## 500 seeds of pauses, outages and loss behind simulated edges, on a virtual clock
	ONELEASE_SOAK=1 GOGC=400 $(PROGRAM) go test -vet=off -count=1 -timeout 2h -v -run '^TestDisturbances$$' ./test/simulated

.PHONY: soak-upgrade
soak-upgrade: ## Running clusters of the releases since 0.2, upgraded node by node under traffic; needs the git history
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 60m -parallel 7 -v -run '^TestSoakUpgrade$$' ./cmd/onelease

.PHONY: lint
lint: vet staticcheck ## Vet and staticcheck on all modules, then the other linters: needs shellcheck, ruff, mypy and npm
	.ci/lint

.PHONY: apidiff
apidiff: ## Compare the Go API with those of the releases; needs the git history
	GOGC=400 $(PROGRAM) tools/apidiff.sh

.PHONY: cross
cross: ## Compile the command for macOS, FreeBSD and Windows; only Linux is tested
	for system in darwin/arm64 freebsd/amd64 windows/amd64; do \
		GOOS=$${system%/*} GOARCH=$${system#*/} $(PROGRAM) go build -gcflags='all=-N -l' -o /dev/null ./cmd/onelease || exit 1; done

.PHONY: vet
vet:
	GOGC=400 $(PROGRAM) go vet ./...
	$(PROGRAM) go -C tools vet ./...
	$(PROGRAM) go -C examples/board vet ./...

.PHONY: staticcheck
staticcheck: # with GOGC it takes a quarter less, and some more memory
	export GOGC=400 $(PROGRAM) && tool=$$($(TOOL) -n staticcheck) && $$tool ./... && (cd tools && $$tool ./...) && cd examples/board && $$tool ./...

# Without the race detector: with it the tests take the processor time that dozens of stock routers
# beside them need. The same code runs with it in "test-race", on simulated routers.
I2PD := ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -ldflags=-w -count=1 -p 1 -parallel 4 -timeout 60m -v

.PHONY: test-i2pd
test-i2pd: ## The stages with real routers, i2pd and Java I2P, which it installs if it may; RUN=REGEXP selects tests
	$(MAKE) -k -j1 test-edges $(I2PD_STAGES:%=test-%)

# Tests that need real routers are in files named *i2pd_test.go; package test/i2pd makes sure.
.PHONY: test-edges $(I2PD_STAGES:%=test-%)
test-edges $(I2PD_STAGES:%=test-%): test-%: routers
	tests=$$($(TESTLOG) select $* '$(value RUN)') && { [ -z "$$tests" ] || $(I2PD) $$tests; }

.PHONY: test-longrun
test-longrun: routers ## A cluster, one machine and a server tunnel for 70 minutes among real routers that come and go; flags in ARGS
	$(I2PD) -timeout 100m -run '^TestLongRun$$' ./test/wan -args $(ARGS)

.PHONY: routers
routers: # for tests: the machine's i2pd, those of other Debian releases, Java I2P, NetworkManager
	go mod download # tests build programs where no network is
	go -C examples/board mod download
	test/i2pd/install.sh
	test/i2pd/versions.sh
	test/javai2p/install.sh
	test/networkmanager/install.sh

.PHONY: test-routers
test-routers: routers ## Sites on i2pd and on Java I2P, visited from both: losses, drains, restarts; a table of seconds after half an hour
	ONELEASE_TEST=long,i2pd go test -count=1 -timeout 10m -v ./test/javai2p
	ONELEASE_TEST=i2pd ONELEASE_SOAK=1 go test -count=1 -timeout 45m -v -run '^TestSoakRouters$$' ./test/stock

.PHONY: test-samclients
test-samclients: ## SAM clients of others against onelease demo --sam: Go, Node, Python
	ONELEASE_TEST=long,clients,tools $(PROGRAM) go test -vet=off -count=1 -timeout 10m -v ./test/samclients

.PHONY: test-page
test-page: ## The admin pages, and a login through the proxy, in a headless Chromium: needs chromium, node and npm
	ONELEASE_TEST=long,page $(PROGRAM) go test -vet=off -count=1 -timeout 12m -p 1 -run '^(TestPage|TestLoginInABrowser)$$' -v ./cmd/onelease ./test/visitors

.PHONY: package
package: ## dist/onelease_*.deb for this machine's architecture and its SHA256SUMS; the same input makes the same bytes
	packaging/build.sh

.PHONY: test-units
test-units: ## The package's units under a systemd of their own; a cluster upgraded while visitors fetch; needs root
	packaging/testunits.sh
	packaging/testupgrade.sh

.PHONY: test-edge-units test-setup test-changeover
test-edge-units: ## test-setup, test-changeover, test-month and test-board, on machines with systemd and Debian's i2pd; needs root
	$(MAKE) -k -j2 -O test-board test-setup test-month test-changeover

test-setup: routers ## The commands of docs/setup.md on three machines; needs root
	packaging/testedge.sh

test-changeover: routers ## Upgrades from 0.6 and 0.7 behind a NAT; needs root
	SCENARIO=changeover packaging/testedge.sh

.PHONY: test-month
test-month: routers ## The tasks of docs/deploying.md and a restore on those machines, under traffic; needs root
	SCENARIO=month packaging/testedge.sh

.PHONY: test-board
test-board: routers ## The commands of docs/replicated-database.md on those machines, each of which then loses power; needs root
	SCENARIO=board packaging/testedge.sh

.PHONY: test-package
test-package: ## The package, built twice and installed into a root of its own, and test-units; needs root
	packaging/test.sh
	$(MAKE) test-units

.PHONY: test-image
test-image: ## The image of the Containerfile, built and run by podman, which must be installed; needs root
	packaging/testimage.sh

.PHONY: bench
bench: ## Merge and sign, packets per second against a bare loop, raft commits, plugins
	$(LONG) go test -run '^$$' -bench . -benchmem ./balancer ./raftstate ./backend/plugin ./frontend/guest ./i2p/... ./internal/protocol/pluginwire ./plugins/sambridge ./test/stock ./test/plugins

.PHONY: bench-apply
bench-apply: ## Time and memory of onelease apply on three machines, up to 100,000 files and 1 GB
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 1h -v -run '^TestSoakApplyAtScale$$' ./cmd/onelease

.PHONY: bench-pause
bench-pause: ## The pause of a plugin's release with 1 GB and with 100,000 files, beside cp -a
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 1h -v -run '^TestSoakPause$$' ./cmd/onelease

.PHONY: bench-i2pd
bench-i2pd: routers ## Packets per second and round trips through real i2pd routers
	ONELEASE_TEST=long,i2pd go test -run "^$$$$" -bench . -timeout 30m ./test/...

.PHONY: bench-ssu2
bench-ssu2: routers ## Throughput and CPU time of SSU2 beside i2pd's: about three minutes; needs nftables
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -run '^$$' -bench '^BenchmarkSSU2$$' -benchtime 1x ./test/transports

.PHONY: bench-wan
bench-wan: routers ## Pages for the public network's visitors, beside server tunnels: an hour; flags in ARGS, see docs/performance.md
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkWAN$$' -benchtime 1x ./test/wan -args -profiles public $(ARGS)

.PHONY: bench-wan-short
bench-wan-short: ## The sites behind edges beside i2pd, in two networks of profile 1: 15 minutes
	$(MAKE) bench-wan ARGS='-profiles 1 -seeds 2 -sites edge,edge-far,cluster -others=false -strangers 0 -transfers 1 -phases pages,down1:2,down8,up1 $(ARGS)'

.PHONY: bench-crowd
bench-crowd: build routers ## Crowds on limited lines at a server tunnel, one machine and a cluster: 35 minutes; ARGS=--help lists the flags
	$(PROGRAM) go build -o bin/visitors ./test/crowd/visitors
	python3 -B test/crowd/bench.py $(ARGS)

.PHONY: bench-failover
bench-failover: routers ## Power cuts and reboots of one of three machines, beside classic multihoming: an hour; flags in ARGS, see go doc ./test/wan
	ONELEASE_TEST=i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkFailover$$' -benchtime 1x ./test/wan \
		-args -events standard -logs /var/tmp/failover-$$(date +%Y%m%d-%H%M%S) $(ARGS)

.PHONY: bench-capacity
bench-capacity: ## Pages a second of one and three machines behind limited edges, beside classic multihoming: 20 minutes
	$(MAKE) bench-crowd ARGS='--classic 3 --private-link --line 128 --bandwidth 128 --no-costs \
		--files 1 --page 27.5 --patience 30 --returning 0.25 --loads 0.3 0.6 0.9 --seconds 60 $(ARGS)'

.PHONY: bench-disturbances
bench-disturbances: routers ## Pauses, cuts, restarts and wrong clocks, beside a server tunnel on the same i2pd; flags in ARGS, see go doc ./test/wan
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkDisturbances$$' -benchtime 1x ./test/wan -args -layouts all $(ARGS)

.PHONY: soak
soak: routers soak-simulated ## The long form of the tests: minutes where CI takes seconds
	ONELEASE_SOAK=1 ONELEASE_TEST=i2pd go test -race -count=1 -p 1 -timeout 180m -skip '^TestObserver$$' -v ./i2p/simnet ./raftstate ./i2p/router/tunnel \
		$$(go list ./test/... | grep -v /test/simulated)

.PHONY: soak-simulated
soak-simulated: ## Seven days of the simulated network
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 2h -v ./test/simulated

.PHONY: bench-observer
bench-observer: ## Can an observer count a site's routers? ARGS='-sites 12 -routers 3 -dump FILE' is shorter, and keeps the LeaseSets
	$(PROGRAM) go test -vet=off -c -o bin/observer.test ./test/observer
	$(LONG) GOGC=400 bin/observer.test -test.run '^TestSoakInvisibility$$' -sites 48 $(ARGS)

.PHONY: fuzz
fuzz: ## Every fuzz target for 20 s each, and property tests with new seeds
	tools/fuzz.sh 20s

.PHONY: generate
generate: ## Make the generated files anew
	$(PROGRAM) go -C tools run ./protogen -root .. $(PROTOS)
	$(PROGRAM) go test -vet=off ./i2p/sam -run '^TestDocs$$' -count=1 -update >/dev/null
	$(PROGRAM) go test -vet=off ./internal/app/diagnosis/doctor -run '^TestDocs$$' -count=1 -update >/dev/null
	$(PROGRAM) go test -vet=off ./internal/app/status/admin -run '^TestDocs$$' -count=1 -update >/dev/null
	$(PROGRAM) go test -vet=off ./cmd/onelease -run '^TestConfigDocs$$' -count=1 -update-config >/dev/null

.PHONY: check
check: vet staticcheck generated ## Format, vet, staticcheck, generated files up to date

.PHONY: generated
generated: generate # without vet and staticcheck, which are part of make lint
	@test -z "$$(gofmt -l .)" || { echo "not formatted: run gofmt -w on"; gofmt -l .; exit 1; }
	@git diff --exit-code --stat -- $(PROTOS:.proto=.pb.go) balancer/controlpb/control_grpc.pb.go \
		balancer/cluster/clusterpb/cluster_grpc.pb.go internal/cluster/nodepb/nodes_grpc.pb.go internal/cluster/reloadpb/reload_grpc.pb.go internal/cluster/visitorpb/visitors_grpc.pb.go backend/pluginpb/plugin_grpc.pb.go docs/sam.md docs/sam-extension.md docs/metrics.md docs/troubleshooting.md docs/configuration.md \
		|| { echo "generated files were out of date: commit what make generate made"; exit 1; }
	@go mod tidy -diff >/dev/null || { echo "go.mod is not tidy: run go mod tidy"; exit 1; }
