package lifecycle

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/test/testkit"
)

// A feature is something that only some ways have.
type feature int

const (
	feeds     feature = 1 << iota // the application is a Service, which can call backend.Draining
	reloads                       // it runs under "onelease up"
	datagrams                     // it can begin an exchange
)

// A way runs the application as the subject of a scene.
type way struct {
	name string
	has  feature
	role pki.Role
	// start calls scene.launch. Streams may continue for limit after a stop.
	start func(t *testing.T, s *scene, limit time.Duration)
	// errCut is the result of a stop that had to reset streams.
	errCut error
}

var ways = []way{
	{"plugin", feeds | reloads | datagrams, pki.Machine, startPlugin, serviceset.ErrCut},
	{"command", reloads, pki.Machine, startCommands, serviceset.ErrCut},
	{"onelease.Run", feeds | datagrams, pki.Backend, startNode, onelease.ErrPatience},
	{"machine.Run", feeds | datagrams, pki.Machine, startMachine, onelease.ErrPatience},
	{"SAM", reloads | datagrams, pki.Machine, startSAM, serviceset.ErrCut},
	{"proxy", reloads, pki.Machine, startProxy, serviceset.ErrCut},
}

func startNode(t *testing.T, s *scene, limit time.Duration) {
	if s.stop == nil {
		testkit.Check(t, controlplane.Join(t.Context(), controlplane.JoinConfig{Dir: s.dir, Token: testkit.Must(pki.ParseToken(s.token))}))
	}
	config := onelease.Config{
		Cluster: &onelease.Cluster{Dir: s.dir, SAM: s.addr(clusterPort), OneAtATime: s.oneAtATime},
		Service: Application(subject), Patience: 2 * limit, Logger: s.log,
	}
	s.launch(func(ctx context.Context) error { return onelease.Run(ctx, config) })
}

func startMachine(_ *testing.T, s *scene, limit time.Duration) {
	config := onelease.Config{
		Dir: s.dir, Routers: []onelease.Router{{Name: "a", Edge: s.edge}}, Policy: shortTunnels, AllowShorterTunnels: true,
		Service: Application(subject), Patience: 2 * limit, Logger: s.log,
	}
	options := machine.Options{Name: subject, Address: s.addr(clusterPort), Token: s.token, OneAtATime: s.oneAtATime}
	s.launch(func(ctx context.Context) error { return machine.Run(ctx, config, options) })
}

// startUp runs "onelease up" with some services. It returns a function that reloads it with others.
func startUp(t *testing.T, s *scene, limit time.Duration, services ...serviceset.Service) (sighup func(...serviceset.Service) error) {
	config := upprocess.Default()
	config.Dir = s.dir
	config.ClusterSettings = upprocess.ClusterSettings{Name: subject, Cluster: s.addr(clusterPort), Join: testkit.TempFile(s.t, "token", s.token, 0o600)}
	config.OwnRouters = []upprocess.OwnRouter{{Name: "a", Edge: s.edge}}
	config.Hops = shortTunnels.Hops
	config.OneAtATime = s.oneAtATime
	config.DrainLimit = backend.Duration(limit)
	config.Services = services
	config.Logger = s.log

	process, err := upprocess.Start(config)
	testkit.Check(t, err)
	s.launch(func(ctx context.Context) error { return process.Run(ctx, context.Background()) })
	return func(next ...serviceset.Service) error {
		config.Services = next
		return process.Reload(s.t.Context(), config)
	}
}

func startPlugin(t *testing.T, s *scene, limit time.Duration) {
	startUp(t, s, limit, serviceset.Service{Name: "app", Path: s.plugin, ProcessKeys: serviceset.ProcessKeys{AllowNetwork: true}}) // it reports by TCP
	s.reload = func(t *testing.T) {
		testkit.Check(t, plugindata.Of(s.dir, "app").SetStoppedEmpty(true)) // a first release would pause
		_, err := backendprocess.Reload(t.Context(), backendprocess.ControlPath(s.dir), "app")
		testkit.Check(t, err)
	}
	s.release = s.reload
}

// startCommands runs a server for each port. Their data is unmanaged, since the other machine must serve too.
func startCommands(t *testing.T, s *scene, limit time.Duration) {
	targets := map[int]string{ // a Unix socket has no reset, which the transfers need
		linesPort:        "unix-stream:${SOCKET}",
		transferPort:     "tcp://" + s.addr(serverPort),
		httpTransferPort: "http://" + s.addr(serverPort+1),
	}

	configured := func() (services []serviceset.Service) {
		for port, target := range targets {
			services = append(services, serviceset.Service{
				Name:          fmt.Sprint("port-", port),
				Command:       []string{s.server, fmt.Sprint(port), target, fmt.Sprint(s.version)},
				Settings:      tomlconf.Table{"port": port, "target": target},
				UnmanagedData: true,
				ProcessKeys:   serviceset.ProcessKeys{AllowNetwork: true},
			})
		}
		return services
	}

	sighup := startUp(t, s, limit, configured()...)
	s.reload = func(t *testing.T) {
		s.version++
		testkit.Check(t, sighup(configured()...))
	}
	s.release = s.reload
}

// startServers runs the application on TCP. It returns the TCP port for each of its I2P ports.
func startServers(s *scene, ask func(string) error) map[int]int {
	ports := map[int]int{}
	listen := func(port int) net.Listener {
		ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
		s.t.Cleanup(func() { ln.Close() })
		ports[port] = ln.Addr().(*net.TCPAddr).Port
		return ln
	}

	go serveLines(listen(linesPort), subject, ask)
	go serveTransfers(listen(transferPort))
	go http.Serve(listen(httpTransferPort), http.HandlerFunc(handleTransfer))
	return ports
}

func startProxy(t *testing.T, s *scene, limit time.Duration) {
	newTargets := func() []serviceset.Service {
		servers := startServers(s, nil)
		proxy := func(port int, scheme string) serviceset.Service {
			settings := tomlconf.Table{"port": port, "target": fmt.Sprint(scheme, "://127.0.0.1:", servers[port])}
			return serviceset.Service{Name: fmt.Sprint("port-", port), Builtin: "proxy", Settings: settings}
		}
		return []serviceset.Service{proxy(linesPort, "tcp"), proxy(transferPort, "tcp"), proxy(httpTransferPort, "http")}
	}

	sighup := startUp(t, s, limit, newTargets()...)
	s.reload = func(t *testing.T) { testkit.Check(t, sighup(newTargets()...)) }
	s.release = s.reload
}

func startSAM(t *testing.T, s *scene, limit time.Duration) {
	users := filepath.Join(s.t.TempDir(), "users")
	settings := tomlconf.Table{"listen": s.addr(samPort), "users": users}
	service := serviceset.Service{Builtin: "sam", Settings: settings}
	sighup := startUp(t, s, limit, service)
	s.reload = func(t *testing.T) {
		testkit.Check(t, testkit.Must(sambridge.OpenUsers(users)).Add("alice", "secret"))
		testkit.Check(t, sighup(service))
		s.sendSAM(t, "HELLO VERSION USER=alice PASSWORD=secret")
	}

	udp := testkit.Must(net.ListenPacket("udp", "127.0.0.1:0"))
	s.t.Cleanup(func() { udp.Close() })
	bridge := testkit.Must(net.ResolveUDPAddr("udp", s.addr(samPort-1)))
	servers := startServers(s, func(peer string) error { return exchange(udp, "3.3 ask "+peer+"\nquestion", bridge) })
	session := s.sendSAM(t, "HELLO VERSION",
		"SESSION CREATE STYLE=PRIMARY ID=site DESTINATION="+s.keys.Base64(),
		fmt.Sprintf("SESSION ADD STYLE=STREAM ID=port%d FROM_PORT=%[1]d", linesPort),
		fmt.Sprintf("SESSION ADD STYLE=STREAM ID=port%d FROM_PORT=%[1]d", transferPort),
		fmt.Sprintf("SESSION ADD STYLE=STREAM ID=port%d FROM_PORT=%[1]d", httpTransferPort),
		fmt.Sprintf("SESSION ADD STYLE=DATAGRAM2 ID=ask FROM_PORT=%d TO_PORT=%d HOST=127.0.0.1 PORT=%d", askPort, answerPort, udp.LocalAddr().(*net.UDPAddr).Port))
	for port, server := range servers {
		s.sendSAM(t, "HELLO VERSION", fmt.Sprintf("STREAM FORWARD ID=port%d SILENT=true HOST=127.0.0.1 PORT=%d", port, server))
	}
	s.release = func(*testing.T) { session.Close() } // the next version needs the site's session
}

// sendSAM sends commands that must succeed on a new connection, which stays open.
func (s *scene) sendSAM(t *testing.T, commands ...string) net.Conn {
	var conn net.Conn
	await(t, "the SAM port", func() (err error) {
		conn, err = net.Dial("tcp", s.addr(samPort))
		return err
	})
	s.t.Cleanup(func() { conn.Close() })

	replies := bufio.NewReader(conn)
	for _, command := range commands {
		fmt.Fprintln(conn, command)
		if reply, err := replies.ReadString('\n'); !strings.Contains(reply, "RESULT=OK") {
			t.Fatalf("reply to %.40q = %q, %v; want OK", command, reply, err)
		}
	}
	return conn
}
