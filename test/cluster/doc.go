// Package cluster tests a complete service: balancers in separate processes, an embedded I2P
// network, frontends, a backend, and visitors. The visitors' requests and streams continue while
// balancers are killed, stopped, partitioned, and given wrong clocks and full disks. The package
// contains only tests:
//
//	ONELEASE_TEST=long go test -race -count=1 -v ./test/cluster
//	ONELEASE_SOAK=1 go test -race -count=1 -v -timeout 60m ./test/cluster
//
// # Verification
//
// The tests check the history of each run, as etcd's robustness tests and Jepsen do. The history
// records every LeaseSet that a frontend accepted or refused, that a router received, or that a
// floodfill stored; every change acknowledged to an operator; and every read of the replicated
// state. model_test.go defines the model that the history must satisfy, and judged_test.go shows
// that the checks can fail.
//
// # Processes and networks
//
// Each balancer is a child process running this test binary. For TestRollingUpgrade, the go command
// also builds the binary with a newer state format. On Linux the tests run in new network, PID and
// mount namespaces, and each balancer of TestPartitions runs in a further network namespace.
// Nothing is visible from outside, and the kernel cleans up everything when the tests exit, even
// after a crash. If namespaces are unavailable, TestPartitions is skipped; ONELEASE_TEST=netns
// makes it fail instead.
package cluster
