package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/app/demo"
	"github.com/onelease/onelease/internal/app/simproxy"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/lib/memconn"
	"github.com/onelease/onelease/test/embedded"
)

// maxLatency is twice the latency of a slow path on the public network.
const maxLatency = 3 * time.Second

// simnetFlags holds the flags of the simnet command.
type simnetFlags struct {
	i2cp    []string
	proxy   []string
	edges   []string
	network string
	latency time.Duration
	slow    bool
	seed    uint64
}

func simnetCommand() *cobra.Command {
	var f simnetFlags
	cmd := &cobra.Command{
		Use:   "simnet --edge DIR | --network FILE | --i2cp HOST:PORT",
		Short: "Run a private I2P network, to try Onelease safely",
		Long: `Simnet runs a private I2P network until SIGINT or SIGTERM. It listens on loopback only,
needs no root, and keeps nothing. Your sites and clusters run on it as they would be deployed.

With --edge DIR it runs 14 Onelease routers, and prepares DIR for an i2pd that joins them.
Start that with "i2pd --datadir DIR", and use it as an edge with --router NAME=DIR.

With --network FILE it runs the same Onelease routers, and creates FILE while it runs. Your
Onelease routers join them with --network FILE.

With --i2cp it simulates a stock router, i2pd 2.45.1, on each such address. A Destination's
first tunnels are built within a second, unless you give --slow. From another terminal,
"onelease simnet kill", "hang" and "start" control these routers. The network has small
sites at zzz.i2p, i2p-projekt.i2p and idk.i2p.

--http-proxy is a visitor's proxy into the network, for a browser or curl -x.
--latency is about how long a packet takes from a visitor to a site. On the public
network that is 500ms to 1.5s.`,
		Example: `  onelease simnet --edge edge-a --edge edge-b --http-proxy 127.0.0.1:4444
  onelease simnet --network network.toml --http-proxy 127.0.0.1:4444 --latency 500ms
  onelease simnet --i2cp 127.0.0.1:7654 --i2cp 127.0.0.1:7664 --i2cp 127.0.0.1:7674 --http-proxy 127.0.0.1:4444
  curl -x http://127.0.0.1:4444 http://....b32.i2p/
  onelease simnet kill 127.0.0.1:7654`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.check(cmd); err != nil {
				return err
			}
			if len(f.i2cp) == 0 {
				return f.runOwn(cmd)
			}
			return f.run(cmd)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVar(&f.i2cp, "i2cp", nil, "`host:port` of a router's I2CP; repeatable, one router each")
	flags.StringArrayVar(&f.proxy, "http-proxy", nil, "`host:port` of a proxy into the network; repeatable, one client each")
	flags.StringArrayVar(&f.edges, "edge", nil, "new `directory` to prepare for an i2pd that joins the network; repeatable")
	flags.StringVar(&f.network, "network", "", "run Onelease routers, and create this `file` for those that join")
	flags.DurationVar(&f.latency, "latency", 0, "one-way `delay` from a visitor to a site; by default 50ms with --i2cp, and otherwise none")
	flags.BoolVar(&f.slow, "slow", false, "build first tunnels as slowly as real routers")
	flags.Uint64Var(&f.seed, "seed", 1, "random seed of the simulated routers")
	for _, f := range networkCommands {
		cmd.AddCommand(newNetworkCommand(f))
	}
	return cmd
}

func (f *simnetFlags) check(cmd *cobra.Command) error {
	for _, flag := range []string{"i2cp", "slow", "seed"} {
		if err := cmp.Or(atMostOne(cmd, "network", flag), atMostOne(cmd, "edge", flag)); err != nil {
			return err
		}
	}
	for _, dir := range f.edges {
		if err := checkEdgeDir(dir); err != nil {
			return wrongUse(cmd, err)
		}
	}
	if len(f.i2cp)+len(f.edges) == 0 && f.network == "" {
		return wrongUse(cmd, errors.New("--i2cp is not set: give host:port for each simulated stock router, --edge DIR for each i2pd edge, or --network FILE for Onelease routers"))
	}
	if f.latency < 0 || f.latency > maxLatency {
		return wrongUse(cmd, fmt.Errorf("--latency %v: want 0s to %v", f.latency, maxLatency))
	}
	for _, addr := range slices.Concat(f.proxy, f.i2cp) {
		if !dialer.Loopback(addr) {
			return wrongUse(cmd, fmt.Errorf("%s is not on the loopback: this network is for this machine only; use 127.0.0.1:PORT", addr))
		}
	}
	return nil
}

// run serves simulated stock routers until the command's context is canceled.
func (f *simnetFlags) run(cmd *cobra.Command) error {
	network := embedded.Start(embedded.Config{
		Members: len(f.i2cp), Profile: simnet.I2PD245, Link: simnet.Link{Latency: f.latency}, Slow: f.slow, Seed: f.seed, Names: demo.Names,
	})
	defer network.Close()
	group, ctx := errgroup.WithContext(cmd.Context())
	for i, addr := range f.i2cp {
		ln, err := listen(ctx, addr)
		if err != nil {
			return err
		}
		router := network.Router(fmt.Sprintf("member-%d", i+1))
		group.Go(func() error { return ignoreIfDone(ctx, serveEmbedded(ctx, router, ln)) })
	}
	for _, addr := range f.proxy {
		if err := serveProxy(ctx, group, addr, network.Remote().DialContext); err != nil {
			return err
		}
	}
	fmt.Fprintf(cmd.OutOrStdout(), "An embedded network runs, with %s for your sites.\n", counted(uint32(len(f.i2cp)), "router"))
	return group.Wait()
}

// serveProxy serves an HTTP proxy until ctx is canceled.
func serveProxy(ctx context.Context, group *errgroup.Group, addr string, dial func(context.Context, string, string) (net.Conn, error)) error {
	ln, err := listen(ctx, addr)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: simproxy.New(dial), ReadHeaderTimeout: time.Minute}
	group.Go(func() error { return ignoreIfDone(ctx, server.Serve(ln)) })
	return nil
}

// listen returns a listener that is closed when ctx is done.
func listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%w: if a router uses that port, stop it or give another port", err)
	}
	context.AfterFunc(ctx, func() { ln.Close() })
	return ln, nil
}

// ignoreIfDone returns nil if ctx is done, because err then comes from closing the listener.
// Otherwise it returns err.
func ignoreIfDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// A networkCommand is a command for one router of a running network.
type networkCommand struct {
	name, short, long string
	done              string // success message, with a %s for the router's address
	act               func(*simnet.Router)
}

var networkCommands = []networkCommand{
	{
		"kill", "Kill a simulated stock router",
		`Kill stops a router of a running "onelease simnet" as kill -9 does. Name it by its --i2cp
address. "onelease simnet start" restarts it.`,
		"Killed router %s.", (*simnet.Router).Kill,
	},
	{
		"hang", "Freeze a simulated stock router",
		`Hang freezes a router of a running "onelease simnet": its connections stay open, but it
sends nothing. Name it by its --i2cp address. "onelease simnet start" resumes it.`,
		"Froze router %s.", (*simnet.Router).Freeze,
	},
	{
		"start", "Restart a killed or frozen simulated router",
		`Start restarts a killed or frozen router of "onelease simnet" with the same identity. Name
it by its --i2cp address. It builds tunnels as slowly as a real one.`,
		"Started router %s.", func(r *simnet.Router) { r.Thaw(); r.Restart() },
	},
}

func newNetworkCommand(f networkCommand) *cobra.Command {
	return &cobra.Command{
		Use: f.name + " HOST:PORT", Short: f.short, Long: f.long, Example: "  onelease simnet " + f.name + " 127.0.0.1:7654",
		Args: oneArg("router's address"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !dialer.Loopback(args[0]) {
				return wrongUse(cmd, fmt.Errorf("%q is not a simulated router: give its --i2cp, such as 127.0.0.1:7654", args[0]))
			}
			if err := sendCommand(cmd.Context(), args[0], f.name); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), f.done+"\n", args[0])
			return err
		},
	}
}

// commandDone is the reply to a networkCommand.
const commandDone = "done\n"

// sendCommand sends a networkCommand to the router's I2CP port. This is unambiguous because no I2CP
// client's first byte is a letter.
func sendCommand(ctx context.Context, addr, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("onelease simnet is not running with --i2cp %s: %w", addr, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	io.WriteString(conn, name+"\n") // a failed write surfaces as a missing reply
	if answer, err := bufio.NewReader(conn).ReadString('\n'); answer != commandDone {
		return fmt.Errorf("%s is not a router of onelease simnet: %w", addr, cmp.Or(err, i2cp.ErrProtocol))
	}
	return nil
}

// serveEmbedded serves I2CP clients and networkCommands on one port.
func serveEmbedded(ctx context.Context, router *simnet.Router, ln net.Listener) error {
	clients := memconn.Listen(ln.Addr().String())
	defer clients.Close()
	go func() { _ = router.ServeI2CP(clients) }() // until clients is closed
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		go func() {
			in := bufio.NewReader(conn)
			if first, err := in.Peek(1); err != nil || first[0] != i2cp.ProtocolByte {
				serveCommand(router, conn, in)
				return
			}
			if err := clients.Hand(ctx, peekedConn{conn, in}); err != nil {
				conn.Close()
			}
		}()
	}
}

// serveCommand reads and runs a networkCommand.
func serveCommand(router *simnet.Router, conn net.Conn, in *bufio.Reader) {
	defer conn.Close()
	line, _ := in.ReadSlice('\n') // an overlong line matches no command
	for _, f := range networkCommands {
		if strings.TrimSuffix(string(line), "\n") == f.name {
			f.act(router)
			io.WriteString(conn, commandDone)
		}
	}
}

// A peekedConn is a connection whose first bytes have been read into a bufio.Reader.
type peekedConn struct {
	net.Conn
	in *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.in.Read(b) }
