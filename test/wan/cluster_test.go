//go:build linux

package wan

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"time"

	"github.com/onelease/onelease/test/wan/netem"
)

// machineRouter names the only router of each machine in a cluster.
const machineRouter = "edge"

// addMachines gives s its machines, which all serve its origin.
func (w *testNetwork) addMachines(s *site, program, keyFile string) {
	s.program = program
	for range s.machines() {
		w.addMachine(s, &s.origin, "--keys", keyFile, "--proxy", "http://"+originAddr)
	}
}

// addMachine gives s another machine with an edge, "onelease up --cluster" and a web server. siteArgs say what it serves.
// The machines are as far from each other as the routers of a far site are from their server.
func (w *testNetwork) addMachine(s *site, origin http.Handler, siteArgs ...string) *node {
	i := len(s.routers)
	name, host := s.name+"-"+machineLabel(i), w.newHost(edgeLink)
	go http.Serve(w.listen(host, originAddr), origin)
	edge, dir := w.newEdge(name, host)
	args := []string{
		"up", "--dir", w.path(name + "/state"), "--admin", adminAddr, "--router", machineRouter + "=" + dir,
		"--cluster", host.Addr.String() + ":7660", "--name", machineLabel(i), "--network", w.path(edgeNetwork),
	}
	if i > 0 {
		args = append(args, "--join", w.path(s.name+"/token"))
	}
	for j, other := range s.routers {
		w.net.Connect(host, other.host, farLink(i+j-1))
	}
	machine := w.newOnelease(name, host, s.program, append(args, siteArgs...)...)
	machine.edge = edge
	s.routers = append(s.routers, machine)
	s.server = s.routers[0]
	return machine
}

// machineLabel returns the name that the i-th machine has in its cluster.
func machineLabel(i int) string { return string(rune('a' + i)) }

// farLink returns the link to the i-th router of a far site.
func farLink(i int) netem.Link {
	return netem.Link{Rate: edgeLink.Rate, Delay: time.Duration(30+25*i) * ms, Loss: 0.01}
}

// startMachines starts a cluster as docs/cluster.md describes.
func (w *testNetwork) startMachines(ctx context.Context, s *site) error {
	for i, machine := range s.routers {
		if err := machine.edge.start(); err != nil {
			return err
		}
		if err := machine.start(); err != nil {
			return err
		}
		if i > 0 {
			continue
		}
		if err := machine.Await(ctx, "issue a token", func() error { return w.invite(s) }); err != nil {
			return err
		}
	}
	return nil
}

func (w *testNetwork) invite(s *site) error {
	return s.server.host.Do(func() error {
		token, err := exec.Command(s.program, "cluster", "invite", "--dir", w.path(s.server.String()+"/state"), "--role", "node", "--uses", "2").Output()
		if err != nil {
			return fmt.Errorf("onelease cluster invite: %w", err)
		}
		return os.WriteFile(w.path(s.name+"/token"), token, 0o600)
	})
}
