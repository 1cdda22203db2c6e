package tour

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/operator/demo/simproxy"
)

// restartDelay is how long a machine stays down, so that the user can look at the cluster without it.
const restartDelay = time.Minute

// keep completes the cluster again, and leaves it to the user until ctx is canceled.
func (t *tour) keep(ctx context.Context) error {
	leader, err := t.restore(ctx)
	if err != nil {
		return fmt.Errorf("restart the lost machine: %w", err)
	}
	ln, err := net.Listen("tcp", usualProxy)
	if err != nil {
		ln, err = net.Listen("tcp", anyPort)
	}
	if err != nil {
		return fmt.Errorf("open the HTTP proxy: %w", err)
	}
	defer serveHTTP(ln, simproxy.New(t.network.observer.DialContext)).Close()
	if _, err := fmt.Fprint(t.textOut(), t.instructions(ln.Addr().String(), leader.machine)); err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	for _, m := range t.cluster.machines {
		group.Go(func() error { return t.supervise(ctx, m) })
	}
	return group.Wait()
}

// restore restarts the lost machine, and returns the leader once all machines are ready.
func (t *tour) restore(ctx context.Context) (leader *status, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, m := range t.cluster.machines {
		if m.process != nil {
			continue
		}
		fmt.Fprintf(t.Progress, "Restarting %s.\n", m.name)
		if err := m.start(); err != nil {
			return nil, err
		}
	}
	if err := t.cluster.awaitAll(ctx, (*status).checkReady); err != nil {
		return nil, err
	}
	return t.cluster.awaitLeader(ctx)
}

// instructions returns the addresses and commands. They use a machine that survives the suggested kill.
func (t *tour) instructions(proxy string, leader *machine) string {
	others := slices.DeleteFunc(t.cluster.running(), func(m *machine) bool { return m == leader })
	other := others[len(others)-1] // the first has usually just restarted, so its page has no history
	onelease := t.dir.commandName()
	dir := userfile.Quote(other.dir())

	var b strings.Builder
	fmt.Fprintf(&b, "\nThe cluster runs until Ctrl-C, which removes all of its files.\n")
	fmt.Fprintf(&b, "  Site         http://%s/\n", t.site.address())
	fmt.Fprintf(&b, "  HTTP proxy   %s\n", proxy)
	fmt.Fprintf(&b, "  SAM port     %s, datagrams at %s\n", t.network.samAddr(), t.network.bridge.UDPAddr())
	if t.network.samAddr() != usualSAM {
		fmt.Fprintf(&b, "               (7656 is taken, but the library sam3 opens its streams there)\n")
	}
	fmt.Fprintf(&b, "  Status page  %s\n", other.pageLink())
	fmt.Fprintf(&b, "  Logs         %s\n", t.dir.join("*.log"))
	fmt.Fprintf(&b, "\nIn another terminal, visit the site:\n  curl -x http://%s http://%s/\n", proxy, t.site.address())
	fmt.Fprintf(&b, "Show the status:\n  %s status --dir %s\n", onelease, dir)
	fmt.Fprintf(&b, "Kill the machine %s, which leads. It returns after a minute:\n  kill -9 $(cat %s)\n", leader.name, userfile.Quote(leader.pidFile()))
	if t.dir.noPlugins == nil {
		fmt.Fprintf(&b, "Deploy your own plugin, here ./app. Its settings belong in that %s:\n", definitionFile)
		fmt.Fprintf(&b, "  install ./app %s\n", t.dir.join(pluginFile))
		fmt.Fprintf(&b, "  %s apply %s --dir %s --yes\n", onelease, t.dir.join(definitionFile), dir)
	}
	return b.String() + "\n"
}

// supervise restarts a machine after each exit, as a service manager would, until ctx is canceled.
func (t *tour) supervise(ctx context.Context, m *machine) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.exited:
		}
		m.kill()
		t.printf("%s is down.", m.name)
		if !retry.Sleep(ctx, restartDelay) {
			return nil
		}
		t.printf("Restarting %s.", m.name)
		if err := m.start(); err != nil {
			return err
		}
	}
}
