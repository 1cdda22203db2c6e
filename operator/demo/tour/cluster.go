package tour

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/freeport"
)

// machineConfig is the file of "onelease up", without the service. Like a router behind an edge, each listens on no
// port, so that the loss of a machine takes no hop from the tunnels of others.
const machineConfig = `follow-revisions = true

[[own-router]]
name = "router"
network = "` + networkFile + `"
ssu2 = "off"
bandwidth = 8192

`

// A cluster is the three machines.
type cluster struct {
	dir          *workDir
	machines     []*machine
	releasePorts []func()
	killOrphans  func()
}

func newCluster(dir *workDir) (*cluster, error) {
	c := &cluster{dir: dir, killOrphans: adoptOrphans()}
	for _, name := range []string{"east", "north", "west"} {
		clusterAddr, clusterErr := c.reservePort()
		adminAddr, adminErr := c.reservePort()
		if err := errors.Join(clusterErr, adminErr); err != nil {
			c.close()
			return nil, fmt.Errorf("reserve ports: %w", err)
		}
		c.machines = append(c.machines, &machine{name: name, work: dir, clusterAddr: clusterAddr, adminAddr: adminAddr})
	}
	return c, nil
}

func (c *cluster) reservePort() (string, error) {
	addr, release, err := freeport.Reserve()
	if err == nil {
		c.releasePorts = append(c.releasePorts, release)
	}
	return addr, err
}

// start forms the cluster as the tutorial does, and returns when all machines vote.
func (c *cluster) start(ctx context.Context, service string) error {
	if err := c.dir.write(configFile, machineConfig+service); err != nil {
		return err
	}
	founder := c.machines[0]
	founder.flags = []string{"--keys", c.dir.join(keyFile)}
	if err := founder.start(); err != nil {
		return err
	}
	if err := c.awaitAll(ctx, (*status).checkLeader); err != nil {
		return err
	}
	token, err := c.command(ctx, "cluster", "invite", "--dir", founder.dir(), "--uses", "2")
	if err != nil {
		return err
	}
	if err := c.dir.write(tokenFile, token); err != nil {
		return err
	}
	for _, m := range c.machines[1:] {
		m.flags = []string{"--join", c.dir.join(tokenFile)}
		if err := m.start(); err != nil {
			return err
		}
	}
	return c.awaitAll(ctx, func(s *status) error { return s.checkVoters(len(c.machines)) })
}

// command runs a command of this executable, and returns its output.
func (c *cluster) command(ctx context.Context, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, c.dir.executable, args...)
	cmd.Env = c.dir.environ()
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("onelease %s: %w:\n%s", args[0], err, lastLines(stderr.String()))
	}
	return string(output), nil
}

// running returns the machines that were started, and not killed by the demo.
func (c *cluster) running() []*machine {
	return slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m.process == nil })
}

// survey returns the status of each running machine.
func (c *cluster) survey(ctx context.Context) (all survey, err error) {
	for _, m := range c.running() {
		s, err := m.status(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

// awaitLeader returns the leader's status.
func (c *cluster) awaitLeader(ctx context.Context) (leader *status, err error) {
	err = c.await(ctx, func(all survey) (err error) {
		leader, err = all.leader()
		return err
	})
	return leader, err
}

// await waits until a survey passes check.
func (c *cluster) await(ctx context.Context, check func(survey) error) error {
	return await(ctx, func() error {
		all, err := c.survey(ctx)
		if err != nil {
			return err
		}
		return check(all)
	})
}

// awaitAll waits until each running machine passes check.
func (c *cluster) awaitAll(ctx context.Context, check func(*status) error) error {
	return c.await(ctx, func(all survey) error {
		for _, s := range all {
			if err := check(s); err != nil {
				return fmt.Errorf("machine %s: %w", s.machine.name, err)
			}
		}
		return nil
	})
}

// close kills the machines. A graceful stop would only save files that are about to be removed.
func (c *cluster) close() {
	for _, m := range c.running() {
		m.kill()
	}
	c.killOrphans()
	for _, release := range c.releasePorts {
		release()
	}
}

// names returns the names of two or more machines, as in "east, north and west".
func names(machines []*machine) string {
	var all []string
	for _, m := range machines {
		all = append(all, m.name)
	}
	last := len(all) - 1
	return strings.Join(all[:last], ", ") + " and " + all[last]
}
