// Package embedded is an in-process I2P network for tests and experiments. It provides routers to
// host a Destination on and remotes that reach it. It needs nothing installed and opens no socket.
//
//	network := embedded.Start(embedded.Config{})
//	defer network.Close()
//	go onelease.Run(ctx, onelease.Config{Keys: keys, Routers: network.Routers(), Service: service})
//	client := http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext}}
//	response, err := client.Get("http://" + keys.Destination.Base32() + "/")
//
// All parts of Onelease run as they do on real stock routers: I2CP sessions, LeaseSets in a netDB,
// and SAM between frontends and backend. The commands "demo" and "simnet" run the same network.
//
// # Fidelity
//
// Routers lose, refuse, forget and delay as simnet models it, with 50 ms between any two points.
// The one exception is that a Destination's first tunnels on each router take 0.8 s instead of 15
// s, so that the first request is answered in a second or two. Later tunnels, including those after
// the loss of a router or session, take the full time. See [embedded.Config.Slow].
//
// The network uses package time, so under testing/synctest it runs on virtual time.
package embedded

import "github.com/onelease/onelease/operator/demo/embedded"

// Config configures a Network. The zero value has two members and no loss.
type Config = embedded.Config

// A Network is a running network. Its method Routers returns routers for onelease.Config.Routers,
// Remote adds a visitor, and Close stops everything on it. It also injects faults:
// network.Router("member-1").Kill() simulates a power cut.
type Network = embedded.Network

// A Remote is a client on the network. Its method DialContext opens a stream to "host:port", and
// waits until that Destination is in the netDB. It can be used as http.Transport.DialContext.
type Remote = embedded.Remote

// Start starts a Network. Close it after the Destinations on it have stopped.
func Start(cfg Config) *Network { return embedded.Start(cfg) }
