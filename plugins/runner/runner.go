// Package runner is the plugin of a service with the key command. It starts an ordinary server, and forwards visitors
// to it with package proxy. Importing the package makes a program that plugin whenever it is started under the name
// command.RunnerName.
//
//	start the server --> it accepts a connection --> open the ports --> drain --> SIGTERM --> all have exited
//
// This package is unsupported: any release may change, move or delete it.
package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"runtime/debug"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/plugins/proxy"
)

func init() {
	if len(os.Args) != 1 || os.Args[0] != command.RunnerName {
		return
	}

	r := &runner{output: os.Stderr} // go-plugin replaces os.Stderr
	if err := json.Unmarshal([]byte(os.Getenv(command.ServerVariable)), &r.server); err != nil {
		fmt.Fprintln(os.Stderr, "only Onelease starts this plugin:", err)
		os.Exit(1)
	}

	debug.SetMemoryLimit(math.MaxInt64) // $GOMEMLIMIT is meant for the server
	backend.Serve(r, backend.ServeName("the proxy"), backend.ServeVersion(r.server.Version))
}

// A runner is the service. Its settings are the proxy's.
type runner struct {
	proxy.Service

	server command.Server
	output *os.File // for both outputs of the server, so that they keep their order
}

// Proxy returns a copy of a command's settings that names the target itself.
func Proxy(settings proxy.Service, variables command.Variables) *proxy.Service {
	settings.Target = variables.Expand(cmp.Or(settings.Target, command.DefaultTarget))
	return &settings
}

// Check implements backend.Settings. backend.Serve calls it once, so it also completes the settings.
func (r *runner) Check() error {
	r.Service = *Proxy(r.Service, command.VariablesFrom(os.LookupEnv))
	return r.Service.Check()
}

// PrepareUpdate implements backend.Updater.
func (r *runner) PrepareUpdate(next backend.Service) (apply func()) {
	return r.Service.PrepareUpdate(&next.(*runner).Service)
}

// Serve implements backend.Service.
func (r *runner) Serve(ctx context.Context, node backend.Node) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}

	target := ParseTarget(r.Target)
	if target.accepts(ctx) { // it would pass the trial, and get the visitors
		return fmt.Errorf("another process already listens at the target %s: stop it, or give the server another address", r.Target)
	}

	s, err := startServer(r.server, dir, r.output)
	if err != nil {
		return err
	}
	watched, endWatch := context.WithCancel(ctx)
	go s.watch(watched, node.Logger())

	var served error
	if target.await(ctx) {
		r.declarePages(node, target)
		served = r.Service.Serve(healthcheck.WithHostChecks(ctx), node)
	}

	endWatch()
	return cmp.Or(s.stop(ctx), served)
}

// declarePages makes the host request a page of each new version.
func (r *runner) declarePages(node backend.Node, target Target) {
	if target.IsHTTP {
		node.(interface{ ReportPages(uint16, error) }).ReportPages(r.Port, nil)
	}
}

var (
	_ backend.Settings = (*runner)(nil)
	_ backend.Updater  = (*runner)(nil)
)
