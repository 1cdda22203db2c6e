package sambridge

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"runtime"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/plugins/sambridge"
)

// envBridge is the environment variable that passes a processConfig, in JSON, to a bridge process.
const envBridge = "ONELEASE_CHILD_BRIDGE"

// A processConfig configures a bridge process, which listens on the loopback interface.
type processConfig struct {
	Routers []processRouter
	// Own maps names to the access files of Onelease routers. It is an alternative to Routers.
	Own map[string]string
	// Users holds names and passwords. Authentication is optional.
	Users [][2]string
	// Limits holds the bridge's limits.
	Limits sambridge.Limits
}

// A processRouter is a router of the embedded network, which runs in the parent process.
type processRouter struct {
	Name, Addr        string
	Member, Publisher bool
	DontPublish       frontend.Quirk
}

// A processAddrs holds the process's listening addresses. It is the first line that the process
// prints.
type processAddrs struct{ SAM, UDP string }

// bridgeMain runs a bridge and its Hosting and nothing else, so that the process's memory is theirs
// alone. It replies to each line on standard input with a memory, and exits at EOF.
func bridgeMain(text string) int {
	runtime.MemProfileRate = profileRate
	if err := runProcess(text); err != nil {
		fmt.Fprintln(os.Stderr, "bridge:", err)
		return 1
	}
	return 0
}

func runProcess(text string) error {
	var cfg processConfig
	if err := json.Unmarshal([]byte(text), &cfg); err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	routers, err := cfg.routers()
	if err != nil {
		return err
	}
	hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers, Policy: policy(), Logger: log})
	if err != nil {
		return err
	}
	defer hosting.Close()
	serving, err := cfg.listen(hosting)
	if err != nil {
		return err
	}
	serving.Logger = log
	bridge, err := sambridge.New(*serving)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- bridge.Run(ctx) }()
	out := json.NewEncoder(os.Stdout)
	_ = out.Encode(processAddrs{serving.Listeners[0].Addr().String(), serving.Packets.LocalAddr().String()})
	serveMeasurements(os.Stdin, out)
	cancel()
	return <-done
}

// serveMeasurements writes a measurement for each line of in, until EOF.
func serveMeasurements(in io.Reader, out *json.Encoder) {
	for lines := bufio.NewScanner(in); lines.Scan(); {
		if out.Encode(measureMemory()) != nil {
			return
		}
	}
}

func (c processConfig) routers() (routers []onelease.Router, err error) {
	for name, file := range c.Own {
		access, err := link.ReadAccess(file)
		if err != nil {
			return nil, err
		}
		routers = append(routers, onelease.Router{Name: name, Own: &onelease.OwnRouter{Dial: access.Dial, Length: 1}})
	}
	for _, r := range c.Routers {
		routers = append(routers, onelease.Router{
			Name: r.Name, Addr: r.Addr, Member: r.Member, Publisher: r.Publisher, DontPublish: r.DontPublish, Simulated: true,
		})
	}
	return routers, nil
}

func (c processConfig) listen(hosting *onelease.Hosting) (*sambridge.Config, error) {
	users := &sambridge.Users{}
	for _, u := range c.Users {
		if err := users.Add(u[0], u[1]); err != nil {
			return nil, err
		}
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	packets, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return &sambridge.Config{Hosting: hosting, Listeners: []net.Listener{ln}, Packets: packets, Users: users, Limits: c.Limits}, nil
}
