package demo

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/demo/embedded"
)

// Names are the host names that the simulated network resolves. They are the ones that the examples
// and tests of SAM libraries use.
var Names = []string{"zzz.i2p", "i2p-projekt.i2p", "idk.i2p"}

// A SAMConfig configures a SAM bridge on an embedded network. Call Check before RunSAM.
type SAMConfig struct {
	Routers int    // members, not counting the publisher
	Listen  string // for SAM clients
	UDP     string // for datagrams, or samprocess.NoUDP
	// Admin is the admin address, if any.
	Admin string
	Seed  uint64
	// KillEvery is the interval at which the members are killed in turn. Zero means never.
	KillEvery time.Duration
	Logger    *slog.Logger
	// Ready is called with the bridge's addresses, and the b32 addresses of Names.
	Ready    func(sam []string, udp string, names map[string]string) error
	Progress io.Writer // progress messages
}

// minKillInterval is the minimum of KillEvery. A restarted router needs some time to build its
// tunnels.
const minKillInterval = 10 * time.Second

// Check returns an error for the first invalid setting.
func (c SAMConfig) Check() error {
	switch {
	case c.Routers < 1 || c.Routers > 100:
		return fmt.Errorf("--routers %d: want 1 to 100", c.Routers)
	case !dialer.Loopback(c.Listen):
		return fmt.Errorf("--sam %s is not a loopback address, and the demo is local only: use 127.0.0.1:7656", c.Listen)
	case c.KillEvery != 0 && c.KillEvery < minKillInterval:
		return fmt.Errorf("--kill-every %v: want %v or more", c.KillEvery, minKillInterval)
	case c.KillEvery != 0 && c.Routers < 2:
		return fmt.Errorf("--kill-every with one router would leave none: give --routers 2")
	}
	return nil
}

// RunSAM serves until ctx is canceled.
func RunSAM(ctx context.Context, c SAMConfig) error {
	network := embedded.Start(embedded.Config{Members: c.Routers, Seed: c.Seed, Names: Names})
	defer network.Close()
	bridge, err := samprocess.New(samprocess.Config{
		Settings: samport.Settings{Apart: true}, // otherwise traffic would bypass the routers
		Embedded: network.Routers(),
		Listen:   []string{c.Listen},
		UDP:      c.UDP,
		Logger:   c.Logger,
		Address:  admin.Address{Admin: c.Admin},
	})
	if err != nil {
		return err
	}
	names := map[string]string{}
	for _, name := range Names {
		if hash, ok := network.Resolve(name); ok {
			names[name] = hash.Base32()
		}
	}
	if err := c.Ready(bridge.Addrs(), bridge.UDPAddr(), names); err != nil {
		bridge.Close()
		return err
	}
	if c.KillEvery > 0 {
		go c.killMembers(ctx, network)
	}
	return bridge.Run(ctx)
}

// killMembers kills the members in turn, and restarts each after half the interval.
func (c SAMConfig) killMembers(ctx context.Context, network *embedded.Network) {
	for i := 0; retry.Sleep(ctx, c.KillEvery/2); i++ {
		name := fmt.Sprintf("member-%d", i%c.Routers+1)
		// Stock routers do not let another router take over a session that is younger than this.
		network.AgeSessions(3 * time.Minute)
		network.Router(name).Kill()
		fmt.Fprintf(c.Progress, "killed %s\n", name)
		if !retry.Sleep(ctx, c.KillEvery-c.KillEvery/2) {
			return
		}
		network.Router(name).Restart()
		fmt.Fprintf(c.Progress, "restarted %s\n", name)
	}
}
