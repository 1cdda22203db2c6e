// Package javai2p gives tests Java I2P routers alongside those of package i2pd, in the same
// isolated network namespace, and visitors that use Java I2P's streaming library. It is not for
// tests that can use i2pd alone, because each router is a JVM that needs 150 MB and 15 s of CPU
// time to start.
//
// To use it, a test package calls i2pd.Main from its TestMain. A test then starts a network of i2pd
// routers, which provides the floodfills, and adds Java routers to it:
//
//	net := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6})
//	java := javai2p.Start(t, net, javai2p.Config{Routers: 2})
//	session := dialI2CP(java[0].I2CPAddr())
//	visitor := java[1].OpenVisitor(t, javai2p.VisitorOptions{})
//	page, err := visitor.HTTPClient().Get("http://" + dest.Base32() + "/")
//	java[0].Kill()
//
// install.sh installs a JDK and Java I2P. These tests are enabled by the same variables as those of
// package i2pd.
package javai2p
