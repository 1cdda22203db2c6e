// Package wan tests and measures sites in a private I2P network of real routers with wide-area
// latency, slow hops and churn. It has tests only.
//
// TestWAN is the short functional run of "make test-i2pd". BenchmarkWAN, "make bench-wan", prints
// Onelease beside a server tunnel of i2pd; docs/performance.md describes the method and the flags.
package wan
