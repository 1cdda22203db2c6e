// Package observer measures what LeaseSets reveal: whether a site has several Onelease routers or
// one, and whether it runs on Onelease routers or on a single i2pd. It contains only tests. The
// Onelease sites consist of real routers, frontends and balancers in package netsim. Sites on i2pd and
// Java I2P are models, written from their sources, that use the same simulated peers. TestRealSite
// compares the i2pd model with a real i2pd.
package observer
