package daemon

import (
	"errors"
	"fmt"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/lib/tomlconf"
)

func (c *Config) checkOwnRouters() error {
	switch {
	case len(c.Frontends) > 0:
		return tomlconf.At(errors.New("frontends of stock routers cannot be combined with Onelease routers: a LeaseSet can list only one kind; choose one"), "own-router")
	case c.Dir == "":
		return tomlconf.At(errors.New("--router with --keys: a backend on Onelease routers is part of a cluster, and needs a --dir from onelease cluster join; without a cluster use onelease up"), "own-router")
	case c.Weight != 0 && c.SAM == "":
		return tomlconf.At(errors.New("--weight without --sam: on Onelease routers one backend then serves all visitors; give each backend a --sam"), "weight")
	}
	return routers.CheckOwn(c.OwnRouters)
}

// checkOwner adds the checks of a backend on Onelease routers. The backend is ready if it is a
// standby for another backend, or if it can serve new visitors.
func checkOwner(s *admin.Snapshot, own *onelease.OwnStatus) {
	if own.StandsBy {
		state := "is a standby"
		if own.Shares {
			s.Advise("share", own.Detached == nil, "attached to the owner", fmt.Sprint("this backend gets no visitors: ", own.Detached))
			if own.Detached == nil {
				state = "is attached to it"
			}
		}
		s.Need("owner", own.Owner != "", "backend "+own.Owner+" owns the Destination, this one "+state, "no leader has named the owner yet")
		s.Need("takeover", own.Unfit == nil, "this backend could take over", fmt.Sprint("this backend could not take over: ", own.Unfit))
		return
	}
	s.Advise("owner", own.LeaderErr == nil, "this backend owns the Destination", fmt.Sprint("no leader confirms that this backend is still the owner: ", own.LeaderErr))
	CheckReachable(s, own)
	up, down := 0, ""
	for _, r := range own.Routers {
		if r.Up {
			up++
		} else {
			down += fmt.Sprintf("; %s: %v", r.Name, r.Err)
		}
	}
	text := fmt.Sprintf("%d of %d up", up, len(own.Routers))
	s.Need("routers", up > 0, text, text+down)
	s.Advise("all-routers", down == "", text, text+down)
}

// CheckReachable adds the check of whether new visitors can be served on Onelease routers, and
// names the routers that are connected but unusable.
func CheckReachable(s *admin.Snapshot, own *onelease.OwnStatus) {
	s.Need("reachable", own.Unreachable == nil, "new visitors can be served", fmt.Sprint(own.Unreachable))
	if u := own.Usage; u.Refusing {
		s.Advise("visitor-limit", false, "", fmt.Sprintf("new visitors were refused in the last minute, with %d of %d sessions in use: raise --max-handshakes or --max-sessions", u.Sessions, u.MaxSessions))
	}
	if own.Usage.InboundLimited {
		s.Advise("inbound", false, "", "inbound tunnels are the bottleneck: raise the bandwidth of the routers with leases, or --leases if some have none")
	}
	for _, r := range own.Routers {
		switch {
		case !r.Up || r.Draining: // other checks report these
		case r.Suspected:
			s.Advise("serving "+r.Name, false, "", "the router is connected but unresponsive")
		default:
			// Serving stays true after the router's last lease has gone. That is harmless only
			// while other routers keep the site reachable.
			serving := r.Serving && (len(r.Leases) > 0 || own.Unreachable == nil)
			s.Advise("serving "+r.Name, serving, "the router has tunnels", "the router has no tunnels for this Destination: see the router's status")
		}
	}
}

// MeasureOwn adds the metrics that a backend has only on Onelease routers.
func MeasureOwn(s *admin.Snapshot, own *onelease.OwnStatus) {
	for _, r := range own.Routers {
		admin.Measure(s, "onelease_backend_router_suspicions_total", r.Suspicions, r.Name)
		admin.Measure(s, "onelease_backend_router_losses_total", r.Losses, r.Name)
		admin.Measure(s, "onelease_backend_router_load_ratio", r.Traffic.LoadIn, r.Name, "in")
		admin.Measure(s, "onelease_backend_router_load_ratio", r.Traffic.LoadOut, r.Name, "out")
	}
	admin.Measure(s, "onelease_backend_sessions", own.Usage.Sessions)
	admin.Measure(s, "onelease_backend_path_trials_total", own.Usage.PathTrials)
	admin.Measure(s, "onelease_backend_path_trials_won_total", own.Usage.PathTrialsWon)
	admin.MeasureBy(s, "onelease_backend_messages_dropped_total", own.Drops)
}
