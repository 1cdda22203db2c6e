package main

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// A firewall forwards connections to a machine, except those of one process.
type firewall struct {
	address string
	refused atomic.Int64 // a process ID
	// silenced is a process ID or everybody. Those connections carry nothing, as if the network were down.
	silenced atomic.Int64
}

const everybody = -1

func startFirewall(t *testing.T, target string) *firewall {
	ln := ct.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { ln.Close() })
	f := &firewall{address: ln.Addr().String()}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go f.forward(conn, target)
		}
	}()
	return f
}

func (f *firewall) forward(conn net.Conn, target string) {
	defer conn.Close()
	if pid := f.refused.Load(); pid != 0 && isCaller(pid, conn) {
		return
	}

	far, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	p := &passage{firewall: f, accepted: conn}
	go func() {
		defer far.Close()
		p.copy(far, conn)
	}()
	p.copy(conn, far)
}

// A passage is a connection that a firewall has accepted.
type passage struct {
	firewall *firewall
	accepted net.Conn
	callers  sync.Map // a func() bool for each process ID, since isCaller is slow
}

// copy is like io.Copy, but waits while the passage is silenced.
func (p *passage) copy(to io.Writer, from io.Reader) {
	buffer := make([]byte, 32<<10)
	for {
		n, readErr := from.Read(buffer)
		for p.isSilenced() {
			time.Sleep(100 * time.Millisecond)
		}
		if _, err := to.Write(buffer[:n]); err != nil || readErr != nil {
			return
		}
	}
}

func (p *passage) isSilenced() bool {
	pid := p.firewall.silenced.Load()
	if pid == 0 || pid == everybody {
		return pid == everybody
	}
	isOfProcess, _ := p.callers.LoadOrStore(pid, sync.OnceValue(func() bool { return isCaller(pid, p.accepted) }))
	return isOfProcess.(func() bool)()
}

// isCaller reports whether a process has the other end of an accepted connection on the loopback.
func isCaller(pid int64, conn net.Conn) bool {
	const localColumn, remoteColumn, inodeColumn = 1, 2, 9
	hasPort := func(column string, addr net.Addr) bool {
		return strings.HasSuffix(column, fmt.Sprintf(":%04X", addr.(*net.TCPAddr).Port))
	}

	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for line := range strings.Lines(string(ct.Must(os.ReadFile("/proc/self/net/tcp")))) {
		columns := strings.Fields(line)
		if !hasPort(columns[localColumn], conn.RemoteAddr()) || !hasPort(columns[remoteColumn], conn.LocalAddr()) {
			continue
		}
		return slices.ContainsFunc(descriptors, func(path string) bool {
			target, _ := os.Readlink(path) // it may have been closed
			return target == "socket:["+columns[inodeColumn]+"]"
		})
	}
	return false
}

// TestStatusNamesMissingPath adds a third machine whose firewall admits only the first.
func TestStatusNamesMissingPath(t *testing.T) {
	w := newEdgeWorld(t)
	var machines []*upMachine
	for _, edge := range []*edgetest.Edge{w.a, w.b, edgetest.Start(t, w.network.Network, "edge-c")} {
		m := newUpMachine(t, edgeTable("edge", edge), "home")
		machines = append(machines, m)
		m.content = machines[0].content
	}
	m1, m2, m3 := machines[0], machines[1], machines[2]
	m1.runInCluster("--name", "m1")
	token := m1.invite(2)
	m2.runInCluster("--name", "m2", "--join", token)

	wall := startFirewall(t, m3.address)
	wall.refused.Store(int64(m2.process.cmd.Process.Pid))
	m3.run("--name", "m3", "--join", token, "--cluster", wall.address, "--listen", m3.address)

	path := "m2 cannot connect to m3 at " + wall.address
	for _, m := range machines {
		awaitCommand(t, exitFailed, []string{"up is ready", "no further failure: 3 of 3 voters are up, but " + path, "[!] paths: " + path}, "status", "--dir", m.dir, "--check")
	}
	awaitCommand(t, 0, []string{`"missing_paths"`, `"from": "m2"`}, "status", "--dir", m1.dir, "--json")
	ct.Await(t, "--wait-reboot to name the path", func() bool {
		r := try(t, "", "status", "--dir", m3.dir, "--wait-reboot", "--timeout", "2s")
		if r.code == 0 {
			t.Fatalf("--wait-reboot = %+v, want a failure", r)
		}
		return testkit.Mentions(r.stderr, path)
	})

	wall.refused.Store(0)
	for _, m := range machines {
		awaitCommand(t, 0, []string{"1 more failure"}, "status", "--dir", m.dir, "--check")
	}
}
