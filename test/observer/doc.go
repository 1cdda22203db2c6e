// Package observer measures how well somebody who collects LeaseSets can tell a site on Onelease
// routers from one on a single i2pd. It has tests only. The Onelease sites are real routers, pools
// and publishers in package netsim. Sites on i2pd and Java I2P are models, written from their
// sources, that use the same simulated peers; TestRealSite compares i2pd's with a real one.
package observer
