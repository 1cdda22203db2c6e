package i2cp

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestRouterByItsVersion(t *testing.T) {
	for _, c := range []struct {
		name    string
		router  Router
		inverts string // or "unknown"
		options bool
		shares  bool
	}{
		{"i2pd 2.57, which echoes the client's version", Router{API: Version}, "no", false, false},
		{"i2pd 2.58", Router{"0.9.67", MakeI2PD}, "yes", false, false},
		{"i2pd 2.59", Router{"0.9.68", MakeI2PD}, "yes", false, false},
		{"i2pd 2.60", Router{API: "0.9.69"}, "no", true, false},
		{"Java I2P 2.3", Router{API: "0.9.59"}, "no", false, true},
		{"Java I2P 2.4", Router{API: "0.9.61"}, "no", false, false},
		{"Java I2P 2.10", Router{"0.9.67", MakeJava}, "no", true, false},
		{"Java I2P 2.11", Router{"0.9.68", MakeJava}, "no", true, false},
		{"another implementation", Router{API: "0.9.68"}, "unknown", true, false},
		{"a later version", Router{API: "1.0.0"}, "no", true, false},
		{"no version", Router{}, "unknown", false, false},
		{"no number", Router{API: "new"}, "unknown", false, false},
	} {
		inverts, known := c.router.InvertsDontPublish()
		got := map[[2]bool]string{{false, true}: "no", {true, true}: "yes"}[[2]bool{inverts, known}]
		if got == "" {
			got = "unknown"
		}
		if got != c.inverts || c.router.LooksUpOptions() != c.options || c.router.SharesStore() != c.shares {
			t.Errorf("%s: inverts %s, LooksUpOptions %v, SharesStore %v; want %s, %v, %v", c.name, got, c.router.LooksUpOptions(), c.router.SharesStore(), c.inverts, c.options, c.shares)
		}
	}
}

// TestMakeOfRouter checks that the client detects the router's implementation for the API versions
// at which implementations differ.
func TestMakeOfRouter(t *testing.T) {
	for _, c := range []struct {
		api    string
		limits *BandwidthLimits // nil if the router ignores GetBandwidthLimits
		want   Make
	}{
		{"0.9.67", &BandwidthLimits{ClientIn: 100, ClientOut: 100}, MakeI2PD},
		{"0.9.68", &BandwidthLimits{ClientIn: 100, ClientOut: 100, RouterIn: 150, BurstTime: 1}, MakeJava},
		{"0.9.68", nil, MakeUnknown},
	} {
		t.Run(fmt.Sprint(c.api, " ", c.want), func(t *testing.T) {
			var greeted []Router
			bubble(t, func(cfg *Config) { cfg.Greeted = func(r Router) { greeted = append(greeted, r) } }, func(r *rig) {
				end := r.accept()
				end.expect(TypeGetDate)
				end.send(SetDate{time.Now(), c.api})
				end.expect(TypeGetBandwidthLimits)
				end.expect(TypeGetDate)
				if c.limits != nil {
					end.send(c.limits)
				}
				end.send(SetDate{time.Now(), c.api})
				end.config()
				end.send(SessionStatus{testSession, SessionCreated})
				next[up](r)
				if router, ok := r.Router(); !ok || router != (Router{c.api, c.want}) || len(greeted) != 1 || greeted[0] != router {
					t.Errorf("Router = %+v, Greeted called with %+v; want API %s and make %v once", router, greeted, c.api, c.want)
				}
			})
		})
	}
}

// TestOldRouterIsNotAskedForOptions checks that the client does not ask Java I2P before 2.10 for a
// LeaseSet's options, since that would close the connection.
func TestOldRouterIsNotAskedForOptions(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end := r.accept()
		end.expect(TypeGetDate)
		end.send(SetDate{time.Now(), "0.9.59"})
		end.config()
		end.send(SessionStatus{testSession, SessionCreated})
		next[up](r)
		go func() {
			dest, options, err := r.LookupOptions(r.Context(), "a.i2p")
			if dest != testKeys.Destination || options != nil || err != nil {
				t.Errorf("LookupOptions = %v, %v, %v; want the Destination without options", dest, options, err)
			}
			r.events <- "answered"
		}()
		m, err := ParseHostLookup(end.expect(TypeHostLookup))
		if err != nil || m.Kind != LookupByName {
			t.Fatalf("request = %+v, %v; want LookupByName", m, err)
		}
		end.send(HostReply{testSession, m.Request, HostFound, testKeys.Destination, nil})
		next[string](r)
	})
}

func TestRouterThatIsTooOld(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end := r.accept()
		end.expect(TypeGetDate)
		end.send(SetDate{time.Now(), "0.9.44"})
		if err := next[down](r).err; !errors.Is(err, ErrOutdated) {
			t.Errorf("SessionDown error = %v, want ErrOutdated", err)
		}
		if err := <-r.done; !errors.Is(err, ErrOutdated) {
			t.Errorf("Run = %v, want ErrOutdated", err)
		}
		r.done <- nil
	})
}
