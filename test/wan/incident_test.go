//go:build linux

package wan

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/wan/netem"
)

// stopTimeout is how long a process may take to exit after SIGTERM, as in the package's units.
const stopTimeout = 6 * time.Minute

// A member is a machine with an edge and the Onelease process behind it.
type member struct {
	*node
	peers    []*netem.Namespace // the site's other machines that it talks to
	clock    *machineClock      // nil if the machine has the true time
	edgeArgs []string
}

// An incident is a disturbance of one member. Its methods inject the disturbances.
type incident struct {
	*member
	network *testNetwork
	site    *site
	lasts   time.Duration
}

func (in *incident) wait() error {
	time.Sleep(in.lasts)
	return nil
}

func (in *incident) pauseEdge() error     { return pause(in.lasts, in.edge) }
func (in *incident) pauseOnelease() error { return pause(in.lasts, in.node) }

func pause(d time.Duration, nodes ...*node) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Stop())
	}
	time.Sleep(d)
	for _, n := range nodes {
		err = errors.Join(err, n.Continue())
	}
	return err
}

// starve lets the machine's processes run for 50 ms of each second, as a CPU quota would.
func (in *incident) starve() error {
	for range in.lasts / time.Second {
		time.Sleep(50 * ms)
		if err := pause(950*ms, in.edge, in.node); err != nil {
			return err
		}
	}
	return nil
}

func (in *incident) restartEdge() error {
	in.edge.Terminate(stopTimeout)
	return in.edge.start()
}

func (in *incident) restartOnelease() error {
	in.Terminate(stopTimeout)
	return in.start()
}

func (in *incident) killOnelease() error {
	in.Kill()
	return in.start()
}

func (in *incident) killEdge() error {
	in.edge.Kill()
	time.Sleep(in.lasts)
	return in.edge.start()
}

// emptyNetDB makes the edge reseed from a file at its start. Like a new i2pd, it knows the routers at
// once, and writes them to its netDb directory only later.
func (in *incident) emptyNetDB() error {
	var seeds bytes.Buffer
	archive := zip.NewWriter(&seeds)
	for i, info := range in.network.infos {
		file, err := archive.Create(fmt.Sprintf("routerInfo-%d.dat", i))
		if err != nil {
			return err
		}
		if _, err := file.Write(info); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	dir := in.edge.router.Dir()
	path := filepath.Join(dir, "seeds.zip")
	in.edgeArgs = append(in.edgeArgs, "--reseed.zipfile="+path, "--reseed.file", "") // that one would take precedence
	return errors.Join(os.WriteFile(path, seeds.Bytes(), 0o600), os.RemoveAll(filepath.Join(dir, "netDb")))
}

func (in *incident) holdNetDB() error { return holdThread(in.edge, "NetDB", in.lasts) }

// holdThread suspends one thread of a process with ptrace.
func holdThread(n *node, name string, d time.Duration) error {
	tid, err := findThread(n.Pid(), name)
	if err != nil {
		return fmt.Errorf("%s: %w", n, err)
	}
	runtime.LockOSThread() // only the tracing thread can detach
	defer runtime.UnlockOSThread()
	if err := errors.Join(unix.PtraceSeize(tid), unix.PtraceInterrupt(tid)); err != nil {
		return fmt.Errorf("suspend thread %s of %s: %w", name, n, err)
	}
	time.Sleep(d)
	return os.NewSyscallError("ptrace", unix.PtraceDetach(tid))
}

func findThread(pid int, name string) (tid int, err error) {
	paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/comm", pid)) // the pattern is valid
	for _, path := range paths {
		if comm, _ := os.ReadFile(path); strings.TrimSpace(string(comm)) == name {
			return strconv.Atoi(filepath.Base(filepath.Dir(path)))
		}
	}
	return 0, fmt.Errorf("no thread named %s", name)
}

// slowFsync delays Onelease's fsync calls with strace. i2pd makes none.
func (in *incident) slowFsync() error {
	strace := exec.Command("strace", "-f", "-qq", "-p", strconv.Itoa(in.Pid()), "-o", filepath.Join(in.network.dir, in.String(), "fsyncs"),
		"-e", "signal=none", "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=3000000")
	var out bytes.Buffer
	strace.Stderr = &out
	if err := strace.Start(); err != nil {
		return err
	}
	exited := make(chan error, 1)
	go func() { exited <- strace.Wait() }()
	select {
	case err := <-exited:
		return fmt.Errorf("strace exited early (%v): %s", err, &out)
	case <-time.After(in.lasts):
	}
	err := strace.Process.Signal(unix.SIGTERM)
	<-exited
	return err
}

// cutLine cuts a machine off. A separate router stays connected to its site, which therefore has to
// detect the failure itself.
func (in *incident) cutLine() error {
	cut := in.host.SetUplinkCut
	if in.site.cluster {
		cut = in.host.SetBlackHole
	}
	cut(true)
	defer cut(false)
	return in.wait()
}

func (in *incident) losePackets(percent int) error {
	in.host.SetLoss(percent)
	defer in.host.SetLoss(0)
	return in.wait()
}

// renumber changes the public address. The site's machines keep their addresses for each other.
func (in *incident) renumber() error { return in.host.Renumber(in.peers...) }

// partition drops the packets that the other machines send to this one.
func (in *incident) partition() error {
	for _, peer := range in.peers {
		in.network.net.SetOneWayCut(peer, in.host, true)
		defer in.network.net.SetOneWayCut(peer, in.host, false)
	}
	return in.wait()
}

// cutVPN drops all packets between this machine and the others. Its edge stays connected.
func (in *incident) cutVPN() error {
	for _, peer := range in.peers {
		in.network.net.SetOneWayCut(in.host, peer, true)
		defer in.network.net.SetOneWayCut(in.host, peer, false)
	}
	return in.partition()
}

func (in *incident) setClock(offset time.Duration) error { return in.clock.set(offset) }

// failBuilds makes five of twelve hops refuse or lose build requests, so that four of five tunnels
// through three random hops fail. Their existing tunnels keep working.
func (in *incident) failBuilds() error {
	var group errgroup.Group
	for i, hop := range in.network.relays {
		switch i % 12 {
		case 1, 4, 7:
			group.Go(func() error { return refuseTransit(hop, in.lasts) })
		case 2, 9:
			group.Go(func() error { return holdThread(hop, "TBM", in.lasts) })
		}
	}
	return group.Wait()
}

// silenceFloodfills makes two of three floodfills ignore stores and lookups. They still work as hops.
func (in *incident) silenceFloodfills() error {
	var group errgroup.Group
	for _, hop := range in.network.relays {
		for i, floodfill := range in.network.floodfills {
			if hop.router == floodfill && i%3 != 0 {
				group.Go(func() error { return holdThread(hop, "NetDB", in.lasts) })
			}
		}
	}
	return group.Wait()
}

func refuseTransit(hop *node, d time.Duration) error {
	if err := runConsoleCommand(hop, "disable_transit"); err != nil {
		return err
	}
	time.Sleep(d)
	return runConsoleCommand(hop, "enable_transit")
}

// runConsoleCommand follows a command's link in the web console of an i2pd.
func runConsoleCommand(n *node, command string) error {
	client := n.localClient()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	console := "http://" + n.router.HTTPAddr() + "/"
	var page bytes.Buffer
	if err := get(ctx, client, console+"?page=commands", &page); err != nil {
		return err
	}
	link := regexp.MustCompile(`\?cmd=` + command + `&(amp;)?token=\d+`).FindString(page.String())
	if link == "" {
		return fmt.Errorf("the console of %s has no command %s", n, command)
	}
	return get(ctx, client, console+strings.Replace(link, "&amp;", "&", 1), io.Discard)
}
