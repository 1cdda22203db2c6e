// Package netem emulates a wide-area IPv4 network between network namespaces: delay, jitter,
// bandwidth, loss and black holes. It forwards packets in user space, because many CI kernels lack
// the netem queueing discipline. It needs Linux, /dev/net/tun, ip(8), and the namespaces of i2pd.Main.
//
//	n, err := netem.New()
//	namespace, err := n.Add(netem.Link{Delay: 20 * time.Millisecond, Rate: 1e6})
//	err = namespace.Do(cmd.Start)
//
// A host's only route leads to the forwarder, which drops packets for unknown addresses, so nothing
// leaves the machine.
package netem
