// Package observer measures how well an observer that collects LeaseSets can distinguish a site on
// Onelease routers from a site on a single i2pd. It contains only tests. The Onelease sites consist
// of real routers, pools and publishers in package netsim. Sites on i2pd and Java I2P are models,
// written from their sources, that use the same simulated peers. TestRealSite compares the i2pd
// model with a real i2pd.
package observer
