// Package wan tests and measures sites in a private I2P network of real routers with wide-area
// latency, slow hops and churn. It contains only tests.
//
// TestWAN is the short functional run that is part of "make test-i2pd". TestLongRun, run by
// "make test-longrun", lets three sites live for 70 minutes; it takes -logs, -program, -seed and -lifetime.
// BenchmarkFailover, run by "make bench-failover", compares a cluster with classic multihoming when a machine goes away:
// how long visitors wait for pages, and how many downloads of a file arrive intact, break or are wrong, with their pauses.
// BenchmarkWAN, run by "make bench-wan", compares Onelease with an i2pd server tunnel. BenchmarkDisturbances,
// run by "make bench-disturbances", does so after pauses, cuts, restarts and wrong clocks. DESIGN.md describes the methods,
// and docs/performance.md has the results. All need root, ip and /dev/net/tun, and the public profile gcc. Each router runs in a network namespace,
// and package netem forwards packets between them; nothing leaves the machine.
//
// Pass flags in the make variable ARGS. BenchmarkFailover takes -program, -seed and these:
//
//	-events    events of three machines, separated by commas: none, cut-owner, cut-other, reboot-owner, reboot-other,
//	           isolate-owner, and cut-leader and isolate-leader, for an owner that also leads. In partition all three lose each
//	           other for 12 minutes, and partition-alone adds serve-without-majority. A space starts another three.
//	           The default, standard, has nine power cuts, five reboots, one isolation and one none; takeovers has
//	           ten of cut-owner and five of cut-leader; isolations has two of isolate-owner and three of isolate-leader
//	-pairs     Onelease sites, and classic ones, on each three machines; default 1. More need more than two cores
//	-ageing    how long hops restart in turn before the first visit; default 5m
//	-rest      longest rest of an idle visitor before an event; default 8m. Below that, new visitors may be known ones
//	-window    how long visitors arrive after a machine has gone, or after the repair of a partition; default 2m30s
//	-patience  wait after which a visitor gives up; default 3m
//	-logs      a new directory for the samples, the logs, the tables failover.md and the plot failover.svg;
//	           by default /var/tmp/failover-DATE-TIME
//	-report    the -logs of an earlier run: measures nothing, and makes its tables and its plot again
//
// BenchmarkWAN takes these:
//
//	-profiles      networks to measure in: public (the default), 1 (delay), 2 (and slow hops), 3 (and churn)
//	-sites         sites beside i2pd, separated by commas; a space starts another run: i2pd-gzip, machine, cluster,
//	               edge, edge-far, near, far, stock, stock-far. machine=/path/to/onelease measures another build
//	-seeds         number of networks in which each run is repeated; default 3. -seed is the first
//	-phases        visitors (the default, and the only one of the public profile), whole, pages, six, kill, hole, back,
//	               down1, down8, up1, up8, idle; down1:5 runs one five times. The first two need chromium
//	-visitors      visitors in the phase visitors, of which each loads the page from every site; default 60
//	-routers       routers of each kind, i2pd and Java I2P, on which they take turns; default 6
//	-transfers     visitors of each site that download or upload concurrently; default 2
//	-alone         sites take turns instead of competing for the hops
//	-hop-rate      bandwidth of the hops in kB/s
//	-strangers     visitors that take part in six without a session
//	-others=false  leaves out the visitors on Java I2P and Onelease
//	-logs          a directory for logs, metrics, a line per request, each failed page's log, and the chart pages-PROFILE.svg
//	-program       the onelease to measure; by default it is built from this checkout
//
// BenchmarkDisturbances also needs nft, strace, libfaketime, ptrace and, for the clocks, amd64. It takes
// -logs, -program, -seed and these:
//
//	-layouts       edge (one edge), edges (one of three), machine (one of three), machines (all three),
//	               single (a cluster of one)
//	-disturbances  patterns such as 'cut-*,!cut-900,edge/address'; an unknown one lists the names
//	-max-edges     edges that run at a time, of which each needs about 6 % of a core; default 12
//	-trials        times that each cell is measured; default 2
//	-follow        how long visits continue after a site's last disturbance; default 10m
//
// Each site goes through up to four disturbances (plan_test.go), and the sites of a wave share a network
// and their visitors (wave_test.go). A wave takes about 30 minutes, mostly because visitors must rest.
package wan
