// Package i2pd gives tests a private I2P network of stock i2pd routers, with real processes and
// real tunnels, and without access to the outside. It is not for production, nor for tests that can
// use the embedded network (i2p/simnet), because starting a network takes seconds instead of
// milliseconds.
//
// To use it, a test package calls Main from its TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }
//
// A test then starts routers:
//
//	func TestSomething(t *testing.T) {
//		net := i2pd.Start(t, i2pd.Config{Routers: 12, Floodfills: 6, Killable: []int{10, 11}})
//		session := dialI2CP(net.Router(10).I2CPAddr())
//		...
//		net.Router(10).Kill()
//	}
//
// # Other versions, and other routers
//
// versions.sh unpacks the i2pd of each Debian release, and Config selects one of them. Package
// javai2p adds Java I2P routers to a network. A router that the test runs itself can join too. It
// needs an address and the RouterInfos of the other routers:
//
//	self := i2pd.NewAddr(t) // such as 30.18.28.8, with all ports free
//	net := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6, Strangers: [][]byte{ours}})
//	infos, err := net.RouterInfos()
//
// Strangers lists RouterInfos that all i2pd routers know from the start. It is optional, because a
// router that publishes itself is found anyway. All routers use the network ID 99. Log returns a
// router's log, and Dir the directory with its files.
//
// # When these tests run
//
// They are slow, so a plain "go test ./..." skips them. ONELEASE_TEST=i2pd enables them (see
// package switches). If a prerequisite is missing, they fail with a message that explains how to
// get it. ONELEASE_TEST=i2pd=PATH selects another i2pd, by path or by one of the versions that
// Config accepts. By default, i2pd is looked up in PATH and at /usr/sbin/i2pd.
//
// CI runs a failed test again only if its log reports that a stock router died by itself. A test
// that launches a router with NewProcess must therefore call ReportCrashes.
//
// # Isolation
//
// The routers and the test must share a network namespace that contains only lo. Main runs the test
// binary a second time, in new network, PID and mount namespaces, and runs the tests there. The
// alternatives were a named namespace with "ip netns exec", which outlives a crash, and switching
// single threads with setns, which fails because a Go test cannot keep its goroutines on them.
//
// The namespaces have no names, so none can be left behind. The inner test binary is process 1 of
// its PID namespace, and when it exits for any reason, the kernel kills every router. The outer
// process only forwards output, signals and the exit code. The kernel kills the inner process if
// the outer one dies (Pdeathsig), and the outer one exits if "go test" dies.
//
// Each run keeps its files in one directory, which is TMPDIR for the inner tests. The outer process
// holds a lock on the directory and removes it at exit. The next run removes any unlocked
// directories, so that even kill -9 leaves nothing behind for long.
package i2pd
