# The benchmarks. The Makefile includes this file. docs/performance.md has their results.

.PHONY: bench
bench: ## Merge and sign, packets per second against a bare loop, raft commits, plugins; flags of go test in ARGS
	$(LONG) $(PROGRAM) go test -vet=off -run '^$$' -bench . -benchmem $(ARGS) \
		./balancer/stock ./raftstate ./backend/plugin ./frontend/stock/guest ./i2p/... ./backend/pluginwire ./plugins/sambridge ./test/stock ./test/plugins

.PHONY: bench-apply
bench-apply: ## Time and memory of onelease apply on three machines, up to 100,000 files and 1 GB
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 1h -v -run '^TestSoakApplyAtScale$$' ./cmd/onelease

.PHONY: bench-pause
bench-pause: ## The pause of a plugin's release with 1 GB and with 100,000 files, beside cp -a
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 1h -v -run '^TestSoakPause$$' ./cmd/onelease

.PHONY: bench-backup
bench-backup: ## The pause and the memory of a plugin's backup with 100 MB, 1 GB and 100,000 files
	ONELEASE_SOAK=1 $(PROGRAM) go test -vet=off -count=1 -timeout 1h -v -run '^TestSoakBackup$$' ./cmd/onelease

.PHONY: bench-move
bench-move: ## The pause of a move with a database of 1 GB and with 100,000 files, beside rsync; needs root, sqlite3 and rsync
	ONELEASE_SOAK=1 $(LONG) $(PROGRAM) go test -vet=off -count=1 -timeout 1h -parallel 1 -v -run '^TestSoakMove$$/$(RUN)' -exec 'unshare --net' ./cmd/onelease

.PHONY: bench-takeover
bench-takeover: routers ## The pauses of replicate-data with 1 GB of SQLite after a power cut, a stop and a drain, beside PostgreSQL: 20 minutes; needs root and 20 GB
	SCENARIO=takeover packaging/testedge.sh

.PHONY: bench-i2pd
bench-i2pd: routers ## Packets per second and round trips through real i2pd routers; flags of go test in ARGS
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -run '^$$' -bench . -timeout 30m $(ARGS) \
		./test/oneleaserouters ./test/sambridge ./test/stock ./i2p/router/ntcp2

.PHONY: bench-ssu2
bench-ssu2: routers ## Throughput and CPU time of SSU2 beside i2pd's: about three minutes; needs nftables
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -run '^$$' -bench '^BenchmarkSSU2$$' -benchtime 1x ./test/transports

.PHONY: bench-wan
bench-wan: routers ## Pages for the public network's visitors, beside server tunnels: an hour; flags in ARGS, see go doc ./test/wan
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkWAN$$' -benchtime 1x ./test/wan -args -profiles public $(ARGS)

.PHONY: bench-wan-short
bench-wan-short: ## The sites behind edges beside i2pd, in two networks of profile 1: 15 minutes
	$(MAKE) bench-wan ARGS='-profiles 1 -seeds 2 -sites edge,edge-far,cluster -others=false -strangers 0 -transfers 1 -phases pages,down1:2,down8,up1 $(ARGS)'

.PHONY: bench-crowd
bench-crowd: build routers ## Crowds on limited lines at a server tunnel, one machine and a cluster: 35 minutes; ARGS=--help lists the flags
	$(PROGRAM) go build -o bin/visitors ./test/crowd/visitors
	python3 -B test/crowd/bench.py $(ARGS)

.PHONY: bench-failover
bench-failover: routers ## Power cuts, reboots and isolations of one of three machines, beside classic multihoming: an hour; flags in ARGS, see go doc ./test/wan
	ONELEASE_TEST=i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkFailover$$' -benchtime 1x ./test/wan \
		-args -events standard -logs /var/tmp/failover-$$(date +%Y%m%d-%H%M%S) $(ARGS)

.PHONY: bench-partition
bench-partition: ## Three machines lose each other for 12 minutes, without and with serve-without-majority: 22 minutes
	$(MAKE) bench-failover ARGS='-events "partition partition-alone" -ageing 1m -rest 90s -window 2m $(ARGS)'

.PHONY: bench-capacity
bench-capacity: ## Pages a second of one and three machines behind limited edges, beside classic multihoming: 20 minutes
	$(MAKE) bench-crowd ARGS='--classic 3 --private-link --line 128 --bandwidth 128 --no-costs \
		--files 1 --page 27.5 --patience 30 --returning 0.25 --loads 0.3 0.6 0.9 --seconds 60 $(ARGS)'

.PHONY: bench-disturbances
bench-disturbances: routers ## Pauses, cuts, restarts and wrong clocks, beside a server tunnel on the same i2pd; flags in ARGS, see go doc ./test/wan
	ONELEASE_TEST=long,i2pd $(PROGRAM) go test -vet=off -v -timeout 0 -run '^$$' -bench '^BenchmarkDisturbances$$' -benchtime 1x ./test/wan -args -layouts all $(ARGS)

.PHONY: bench-observer
bench-observer: ## Can an observer count a site's routers, or tell a lost machine from a failed tunnel? 30 minutes; flags in ARGS, see go doc ./test/observer
	$(PROGRAM) go test -vet=off -c -o bin/observer.test ./test/observer
	$(LONG) GOMAXPROCS=1 GOGC=400 bin/observer.test -test.run '^TestSoak(Losses|Invisibility)$$' -losses 240 -sites 48 $(ARGS)
