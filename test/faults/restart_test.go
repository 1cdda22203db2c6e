package faults

import (
	"fmt"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// restartLimit is how soon after the start of a process every visitor has a page.
const restartLimit = 15 * time.Second

func stopTogether(machines []*mt.Machine) {
	var stopping sync.WaitGroup
	for _, m := range machines {
		stopping.Go(m.Stop)
	}
	stopping.Wait()
}

func killTogether(machines []*mt.Machine) {
	for _, m := range machines {
		m.Kill()
	}
}

// expectPages checks that each visitor's first request succeeds within restartLimit.
func expectPages(t *testing.T, site *mt.Site, after string, visitors ...*mt.Visitor) {
	var visits sync.WaitGroup
	for i, v := range visitors {
		visits.Go(func() {
			if _, err := v.Get(site, restartLimit); err != nil {
				t.Errorf("visitor %d after %s: %v, want a page", i, after, err)
			}
		})
	}
	visits.Wait()
}

func TestRestartOfAllMachines(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				site := w.NewSite("notes")
				w.StartCluster(size, site)
				regular := w.NewVisitor()
				regular.Await(site, "", time.Minute)
				for _, event := range []struct {
					name, router, settings string
					stop                   func([]*mt.Machine)
				}{
					{"a stop", "edge", "", stopTogether},
					{"a crash", "edge", "", killTogether},
					{"a change of hops", "edge", "hops = 4", stopTogether},
					{"a rename", "i2pd", "hops = 4", stopTogether},
				} {
					newcomer := w.NewVisitor()
					time.Sleep(20 * time.Second)
					sessions := w.Sessions(site)
					event.stop(w.Machines)
					for _, m := range w.Machines {
						m.File.Router = event.router
						m.File.Table(site).Settings = event.settings
						testkit.Check(t, m.Start())
					}
					expectPages(t, site, event.name, regular, newcomer)
					if got := w.Sessions(site); got != sessions+1 {
						t.Errorf("sessions after %s = %d, want the earlier %d and the newcomer's", event.name, got, sessions)
					}
				}
			})
		})
	}
}

// deposeOwner cuts the owner off, and lets new visitors arrive before its leases have left the netDB. It
// returns those that were served.
func deposeOwner(w *mt.World, site *mt.Site, visitors []*mt.Visitor) (served []*mt.Visitor) {
	w.Await("an owner", recoveryLimit, func() bool { return w.Owner(site) != nil })
	w.LAN.Hang(w.Owner(site).Name)
	defer w.LAN.Heal()
	var mu sync.Mutex
	var visits sync.WaitGroup
	for _, v := range visitors {
		visits.Go(func() {
			if _, err := v.Get(site, mt.PageTimeout); err == nil {
				mu.Lock()
				defer mu.Unlock()
				served = append(served, v)
			}
		})
	}
	time.Sleep(2 * mt.PageTimeout)
	visits.Wait()
	return served
}

func TestDeposedOwnerReturnsSessions(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		var visitors []*mt.Visitor
		for range 10 {
			visitors = append(visitors, w.NewVisitor())
		}
		time.Sleep(time.Minute)

		served := deposeOwner(w, site, visitors)
		time.Sleep(10 * time.Second)
		after := w.Sessions(site)
		if len(served) == 0 || after < len(served) {
			t.Errorf("the successor has %d sessions, want those of all %d visitors that were served", after, len(served))
		}
		expectPages(t, site, "the repair", served...)
	})
}

// TestKeyChangesWhenAllIsLost checks that the encryption key changes only if no visitor can use the old one.
func TestKeyChangesWhenAllIsLost(t *testing.T) {
	for _, size := range []int{1, 2} {
		runWorld(t, func(t *testing.T, w *mt.World) {
			site := w.NewSite("notes")
			w.StartCluster(size, site)
			w.NewVisitor().Await(site, "", time.Minute)
			before, m := w.Lookup(site).Keys, w.Machines[0]
			time.Sleep(time.Second)

			m.Kill()
			m.ClearMemory()
			testkit.Check(t, m.Start())
			time.Sleep(time.Minute)
			if changed := !reflect.DeepEqual(w.Lookup(site).Keys, before); changed != (size == 1) {
				t.Errorf("after a power cut of one of %d machines, the key has changed: %v", size, changed)
			}
			if got := w.Sessions(site); got != size-1 {
				t.Errorf("sessions after a power cut of one of %d machines = %d, want %d", size, got, size-1)
			}
			expectPages(t, site, "the power cut", w.NewVisitor())
		})
	}
}
