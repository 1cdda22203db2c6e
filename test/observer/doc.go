// Package observer measures what LeaseSets reveal: whether a site has several Onelease routers or
// one, and whether it runs on Onelease routers or on a single i2pd. It contains only tests. The
// Onelease sites consist of real routers, frontends and balancers in package netsim. Sites on i2pd and
// Java I2P are models, written from their sources, that use the same simulated peers. TestRealSite
// compares the i2pd model with a real i2pd.
//
// "make bench-observer" runs TestSoakInvisibility, and TestSoakLosses, which compares lost machines with failed
// tunnels. Pass these flags in the make variable ARGS:
//
//	-routers  numbers of routers to compare with one, separated by commas; default 3
//	-sites    sites for each of those numbers; default 48, and at least 6. Twice as many run on one router
//	-hours    hours for which each site is observed; default 1
//	-peers    peers in the simulated network; default 30000
//	-dump     a file to which each site is appended as a line of JSON
//	-load     an earlier -dump, whose sites are scored too. With -sites 0, nothing is simulated
//	-losses   lost machines; default 240. With 0, TestSoakLosses is skipped, and with -sites 0 it runs alone
package observer
