# The stages of .ci/run and "make test-release", and the tests that belong to no stage. The Makefile includes this file.
# test/README.md says which of them a change needs.

# Stage NAME is the target test-NAME. tools/testlog/stages.go assigns each test to one.
#
# Stages start in the order of their list, each as soon as its slots are free. The machine has four. NAME takes
# one, and NAME=4 runs alone. NAME=0 does not depend on real time, and takes the processor time that the others leave.
CI_STAGES := long=0 quick=3 edges promises concurrent=3 changes privileged
# The stages with three slots fill the processor, so a second network of real routers would starve their clusters.
# Those with four mostly wait, so they come first, while the simulations can use that time. The stage upgrade runs
# eight clusters at once. Beside other stages, their elections can outlast a permit. The stage edge-units runs two scenarios at a time.
RELEASE_STAGES := simulations=0 i2pd-restarts=4 samconform=4 samclients=4 upgrade=4 longrun whole=3 edge-units=2 i2pd-own units \
	released-pages i2pd-protocols i2pd-machines i2pd-clients page=3 all-changes=3 race=3
# These test I2CP routers and separate processes.
OTHER_MODE_STAGES := i2pd-patient i2pd-stock i2pd-mainjob roles
FULL_STAGES := scale=0 cross=0 $(RELEASE_STAGES) race-others=4 $(OTHER_MODE_STAGES:%=%=4)

I2PD_STAGES := i2pd-machines i2pd-own i2pd-patient i2pd-stock i2pd-protocols i2pd-clients i2pd-mainjob i2pd-restarts

.PHONY: test-other-modes test-upgrade test-all-changes test-cross
test-other-modes: ## The stages of I2CP routers and separate processes, for a release that changes their code; needs root
	$(MAKE) test-release STAGES='$(OTHER_MODE_STAGES)'
test-upgrade: soak-upgrade
test-all-changes: soak-changes
test-cross: cross

# This is the README's command. It adds the slow tests, so that no package is linked twice, and the folders that go.mod hides.
# It leaves vet to lint.
.PHONY: test-quick
test-quick: ## "go test ./..." with the slow tests, all folders of test, and the tools; needs only Go
	$(SLOW) $(COMPILER_GC) $(PROGRAM) go test $(QUICK) $(TESTFLAGS) $(EARLY) ./test/node $(ALL)
	$(COMPILER_GC) $(PROGRAM) go -C tools test $(QUICK) $(TESTFLAGS) ./...

# The user cannot add to root's build cache, which the later stages need, so root compiles first.
.PHONY: test-quick-as-user
test-quick-as-user: ## test-quick without root or IPv6, with the umask 077 and a long TMPDIR; needs root
	$(COMPILER_GC) $(PROGRAM) go list -export -test $(ALL) >/dev/null
	$(COMPILER_GC) $(PROGRAM) go -C tools list -export -test ./... >/dev/null
	ONELEASE_TEST=tools test/asuser.sh --strict make test-quick TESTFLAGS='$(TESTFLAGS)'

.PHONY: test-privileged test-released-pages
test-privileged: ## The quick tests that need root, and the tutorial as an ordinary user
test-released-pages: ## The plugins, tutorials and deployment pages of the last release with today's program; needs root and the git history
test-privileged test-released-pages: test-%:
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) $$($(TESTLOG) select $* .)

.PHONY: test-promises
test-promises: ## Programs and stored data of the releases
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -parallel 8 -timeout 30m $(TESTFLAGS) ./test/released

# The packages whose goroutines share state, and those that run them as whole machines.
CONCURRENT := $(addprefix ./,backend/... balancer/... frontend/... raftstate machine plugins/... assembly internal/... \
	cluster/sealed monitor/crashlog machine/backendprocess machine/clustermember machine/upprocess \
	i2p/endpoint i2p/i2cp i2p/ratchet i2p/router/... i2p/sam i2p/streaming)

.PHONY: test-concurrent
test-concurrent: ## The quick tests of concurrent code with the race detector; needs a C compiler
	GOGC=400 $(RACE) go test -vet=off -count=1 -p 3 -timeout 30m $(DEFAULT_GC) $(TESTFLAGS) $(CONCURRENT)

# With three packages at a time, the machines of their clusters starve on two cores.
.PHONY: test-whole
test-whole: ## The long tests that have no other stage, without the race detector; needs root for some
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -p 2 -timeout 2h $(TESTFLAGS) $$($(TESTLOG) select whole .)

# The suite's routers are in its own process, and count as lost if that lags by 2 s.
.PHONY: test-samconform
test-samconform: ## The SAM suite against the bridge and the service sam; needs an idle machine
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) $$($(TESTLOG) select samconform .)

# The long tests of streaming simulate thousands of pages, so they are left to test-race-others.
LONG_WITH_RACE := $(filter-out ./i2p/streaming,$(CONCURRENT))

# Each part is a target, so that "make -k" runs the others after a failure.
.PHONY: test-race race-concurrent race-streaming race-node
test-race: race-concurrent race-streaming race-node ## The slow and long tests of concurrent code, and test/node, with the race detector; needs a C compiler, and root for some
race-concurrent:
	$(LONG) $(RACE) go test -vet=off -count=1 -p 3 -timeout 60m $(TESTFLAGS) -run "^($$($(TESTLOG) names slow whole privileged))$$" \
		$$(go list $(LONG_WITH_RACE) | sed "s|^$$(go list -m)|.|" | grep -xF "$$($(TESTLOG) packages slow whole privileged)")
race-streaming:
	$(SLOW) $(RACE) go test -vet=off -count=1 -timeout 30m $(TESTFLAGS) -run "^($$($(TESTLOG) names slow))$$" ./i2p/streaming
race-node:
	$(LONG) $(RACE) go test -vet=off -count=1 -timeout 60m $(TESTFLAGS) ./test/node

# Simulations are limited by the processor, so they run without the race detector. With it, some other
# packages need both cores, or their nodes take each other for lost.
SIMULATIONS := $(addprefix ./test/,changes faults observer overload protections roles simulated)
.PHONY: test-race-others tests
test-race-others: ## All other packages but the simulations with the race detector, one at a time
	$(LONG) $(RACE) go test -vet=off -count=1 -p 1 -timeout 60m $(TESTFLAGS) \
		$$(go list $(ALL) | grep -vxF "$$(go list $(LONG_WITH_RACE) ./test/node $(SIMULATIONS))")
tests: test-concurrent test-race test-race-others test-samconform

# A simulation needs less processor time if it has one thread, and collects less garbage.
# The timeout allows for a whole release check, in which the other stages take precedence.
.PHONY: test-long test-simulations
test-long: ## Faults, overload and hours of a simulated network, on a virtual clock
test-simulations: ## The simulations that take too long for test-long
test-long test-simulations: test-%:
	$(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 8h -exec 'env GOMAXPROCS=1 GOGC=400' $(TESTFLAGS) $$($(TESTLOG) select $* .)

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
soak-changes: ## The same with ten new seeds
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 3h -v -run '^TestSoakChanges$$' ./test/changes

.PHONY: soak-faults
soak-faults: ## 200 seeds of faults in a whole cluster, all kinds of loss at every moment, all faults of disks, and 100 hung leaders, on a virtual clock
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 3h -v -run '^Test(SoakFaults|LossAtEveryMoment|HungDisk.*|SlowDisks.*|EachDamagedFile.*|RestoreWaits.*|DamageCosts.*|DeploymentFaults|NoElectionsAtAnyDistance|LeadingMachineIsLost|HungLeaderKeepsOwner)$$' ./test/faults ./test/roles ./test/protections

.PHONY: soak-disturbances
soak-disturbances: ## 500 seeds of pauses, outages and loss behind simulated edges, on a virtual clock
	ONELEASE_SOAK=1 GOGC=400 $(PROGRAM) go test -vet=off -count=1 -timeout 2h -v -run '^TestDisturbances$$' ./test/simulated

.PHONY: soak-upgrade
soak-upgrade: ## Running clusters of the last release, upgraded node by node under traffic, and the refusal of an older one; needs the git history, PostgreSQL and sqlite3
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 60m -parallel 8 -v -run '^TestSoakUpgrade$$' ./cmd/onelease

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

# A machine that starves for 2 s reports a fault, so this stage takes precedence over those beside it, if it may.
.PHONY: test-longrun
test-longrun: routers ## A cluster, one machine and a server tunnel for 70 minutes among real routers that come and go; flags in ARGS
	$(I2PD) -exec 'nice -n -10' -timeout 100m -run '^TestLongRun$$' ./test/wan -args $(ARGS)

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
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -count=1 -timeout 10m -v ./test/javai2p
	ONELEASE_TEST=i2pd ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 45m -v -run '^TestSoakRouters$$' ./test/stock

# As in test-samconform, the routers are in one process. The examples of sam3 dial only once.
.PHONY: test-samclients
test-samclients: ## SAM clients of others against onelease demo --sam: Go, Node, Python; needs an idle machine
	ONELEASE_TEST=long,clients,tools $(PROGRAM) go test -vet=off -count=1 -timeout 10m -v ./test/samclients

.PHONY: test-page
test-page: ## The admin pages, and a login through the proxy, in a headless Chromium: needs chromium, node and npm
	ONELEASE_TEST=long,page $(PROGRAM) go test -vet=off -count=1 -timeout 20m -p 1 -v $$($(TESTLOG) select page .)

.PHONY: test-units
test-units: ## The package's units under a systemd of their own; a cluster of the last release upgraded while visitors fetch; a failover after a month; the manual's own unit; needs root and the git history
	packaging/testunits.sh
	packaging/testupgrade.sh
	packaging/testdaily.sh
	packaging/testownunit.sh

.PHONY: test-edge-units test-setup test-changeover
test-edge-units: ## test-setup, test-changeover, test-month, test-board, test-restore, test-move, test-servers and test-replicas, on machines with systemd and Debian's i2pd; needs root
	$(MAKE) -k -j2 -O test-board test-replicas test-move test-servers test-setup test-month test-changeover test-restore

test-setup: routers ## The commands of docs/setup.md on three machines, and their status page; needs root, chromium, node and npm
	packaging/testedge.sh

test-changeover: routers ## Upgrades from 0.6 and 0.7 behind a NAT; needs root
	SCENARIO=changeover packaging/testedge.sh

.PHONY: test-month
test-month: routers ## The tasks of docs/deploying.md and a restore on those machines, under traffic; needs root
	SCENARIO=month packaging/testedge.sh

.PHONY: test-board
test-board: routers ## The commands of docs/replicated-database.md on those machines, each of which then loses power; needs root
	SCENARIO=board packaging/testedge.sh

.PHONY: test-restore
test-restore: routers ## The commands of docs/plugin-data.md for a volume, a nightly backup and a lost single machine; needs root
	SCENARIO=restore packaging/testedge.sh

.PHONY: test-move
test-move: routers ## A plugin with SQLite on those machines, each drained and rebooted under writes, and then all restored; needs root
	SCENARIO=move packaging/testedge.sh

.PHONY: test-servers
test-servers: routers ## Gitea and the PHP application of docs/servers.md on those machines: pushes, a release, a drain and a restore; needs root
	SCENARIO=servers packaging/testedge.sh

.PHONY: test-replicas
test-replicas: routers ## Gitea with replicate-data on those machines, each of which loses power under pushes and comments; needs root
	SCENARIO=replicas packaging/testedge.sh

.PHONY: test-package
test-package: ## The package, built twice and installed into a root of its own, and test-units; needs root
	packaging/test.sh
	$(MAKE) test-units

.PHONY: test-image
test-image: ## The image of the Containerfile, built and run by podman, which must be installed; needs root
	packaging/testimage.sh

.PHONY: soak
soak: routers soak-simulated soak-disturbances ## The long form of the tests: minutes where CI takes seconds
	ONELEASE_SOAK=1 ONELEASE_TEST=i2pd $(RACE) go test -vet=off -count=1 -p 1 -timeout 180m -skip '^TestObserver$$' -v ./i2p/simnet ./raftstate ./i2p/router/tunnel \
		$(filter-out ./test/simulated,$(TEST_FOLDERS))

.PHONY: soak-simulated
soak-simulated: ## Seven days of the simulated network
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 2h -v -skip '^TestDisturbances$$' ./test/simulated
