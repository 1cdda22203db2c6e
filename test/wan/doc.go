// Package wan tests and measures sites in a private I2P network of real routers with wide-area
// latency, slow hops and churn. It contains only tests.
//
// TestWAN is the short functional run that is part of "make test-i2pd". BenchmarkWAN, run by "make
// bench-wan", compares Onelease with an i2pd server tunnel; docs/performance.md describes the
// method. Both need root, ip and /dev/net/tun. Each router runs in a network namespace, and package
// netem forwards packets between them; nothing leaves the machine.
//
// Pass flags in the make variable ARGS:
//
//	-profiles      networks to measure in: 1, 2, 3
//	-sites         sites beside i2pd, separated by commas; a space starts another run: edge, edge-far,
//	               cluster, near, far, stock, stock-far. far=/path/to/onelease measures another build
//	-seeds         number of networks in which each run is repeated; default 3. -seed is the first
//	-phases        pages, six, kill, hole, back, down1, down8, up1, up8, idle; down1:5 runs one five times
//	-transfers     visitors of each site that download or upload concurrently; default 2
//	-alone         sites take turns instead of competing for the hops
//	-hop-rate      bandwidth of the hops in kB/s
//	-strangers     visitors that take part in six without a session
//	-others=false  leaves out the visitors on Java I2P and Onelease
//	-logs          a directory for logs, metrics and a line per request
package wan
