package faults

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// No revision, failed or not, and no rollback moves the live copy.

// siteWith returns a proxied [[site]] with further keys of the site, and of the proxy.
func siteWith(name, target, keys, proxy string) string {
	return strings.Replace(proxiedSite(name, target, proxy), "[[site.service]]", keys+"\n[[site.service]]", 1)
}

func notesOn(machines ...string) string {
	return fmt.Sprintf("one-at-a-time = ['%s']", strings.Join(machines, "', '"))
}

// chosen returns the machine that has the live copy, once there is one.
func (d *deployer) chosen() (name string) {
	d.Await("a chosen machine", time.Minute, func() bool {
		for _, m := range d.Machines {
			if b := m.Backend(d.site); m.Chosen(d.site) && b != nil && b.Host().Duty().OneAtATime {
				name = m.Name
			}
		}
		return name != ""
	})
	return name
}

// expectLiveCopy checks that only the named machine is chosen during the next two minutes, and that it serves.
func (d *deployer) expectLiveCopy(want string) {
	d.t.Helper()
	for range 120 {
		if got := d.chosen(); got != want {
			d.t.Fatalf("%s has the live copy, want %s", got, want)
		}
		time.Sleep(time.Second)
	}
	awaitNewVisitor(d.World, d.site, want)
}

func TestListsMoveNoLiveCopy(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		listing := func(machines ...string) string {
			return d.write(siteWith("notes", "http://notes", notesOn(machines...), ""), "")
		}
		d.apply(0, listing("m1"))
		d.expectLiveCopy("m1")
		d.refuse(listing("m2"), "onelease cluster choose")

		stop := d.expectNoFailure()
		d.apply(1, listing("m2", "m1"))
		d.expectLiveCopy("m1")
		stop()

		insist(d.World, "choose", func() error { return d.Machines[1].Choose(d.site) })
		d.apply(0, listing("m2"))
		d.apply(0, "", "with revision 2")
		d.refuse("", "one-at-a-time lacks m2")
		d.expectLiveCopy("m2")
	})
}

// TestFirstListBindsWhenApplyReturns checks that no other machine accepts a write after apply has
// reported success, since the live copy would lack it.
func TestFirstListBindsWhenApplyReturns(t *testing.T) {
	for _, listed := range []string{"m1", "m2", "m3"} {
		t.Run(listed, func(t *testing.T) {
			runDeployer(t, func(t *testing.T, d *deployer) {
				d.apply(0, d.write(siteWith("notes", "http://notes", notesOn(listed), ""), ""))
				for _, m := range d.Machines {
					if m.Name != listed && m.Chosen(d.site) {
						t.Errorf("%s still serves after apply has returned, want only %s", m.Name, listed)
					}
				}
				awaitNewVisitor(d.World, d.site, listed)
			})
		})
	}
}

func TestRevertedListFencesNobody(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		other := d.NewSite("other")
		d.Machines[2].Application(other).Set(mt.Failing)
		added := proxiedSite("other", "http://other", "check-path = '/health'")
		d.refuse(d.write(siteWith("notes", "http://notes", notesOn("m1"), "")+added, ""), "was reverted")

		d.Machines[0].Kill()
		awaitNewVisitor(d.World, d.site, "m2", "m3")
	})
}

// TestCrashOnTrialIsReverted kills the chosen machine whenever it tries a revision, and starts it as its unit would.
func TestCrashOnTrialIsReverted(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		list, other := notesOn("m2", "m1", "m3"), d.NewSite("other")
		d.apply(0, d.write(siteWith("notes", "http://notes", list, ""), ""))
		d.expectLiveCopy("m2")

		fatal, m2 := d.write(siteWith("notes", "http://other", list, ""), ""), d.Machines[1]
		result := make(chan error, 1)
		go func() {
			_, err := d.try(0, fatal)
			result <- err
		}()
		d.Await("the trial on m2", time.Minute, func() bool { return strings.Contains(fmt.Sprint(m2.Setting(d.site, "target")), other.Name) })
		m2.Kill()
		time.Sleep(5 * time.Second)
		testkit.Check(t, m2.Start())

		expectError(t, "apply", <-result, "m2: the process has exited during the trial")
		d.expectRevision(1)
		d.expectLiveCopy("m2")
	})
}

// TestDrainDelaysNoOtherSite restarts two sites, while a visitor of one holds a stream open.
func TestDrainDelaysNoOtherSite(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		chat := d.NewSite("chat")
		definition := func(limit int) string {
			keys := fmt.Sprintf("max-streams = %d\n", limit)
			return d.write(siteWith("notes", "http://notes", keys+notesOn("m1", "m2"), "")+
				fmt.Sprintf("[[site]]\nname = 'chat'\nkeys = %q\n%s[[site.service]]\nbuiltin = 'echo'\n", chat.KeyFile(), keys), "")
		}
		d.apply(0, definition(500))
		d.expectLiveCopy("m1")
		d.Await("a stream on m1", 10*time.Minute, func() bool {
			if stream, err := d.NewVisitor().Host().DialContext(t.Context(), "i2p", chat.Address()+":7"); err == nil {
				fmt.Fprint(stream, "hello")
				stream.Read(make([]byte, 5))
			}
			return !d.Machines[0].Backend(chat).Host().Idle()
		})

		next, result := definition(600), make(chan error, 1)
		go func() {
			_, err := d.try(0, next)
			result <- err
		}()
		d.Await("the restart of notes", time.Minute, func() bool { return !d.Machines[0].Chosen(d.site) })
		d.Await("the return of notes", 20*time.Second, func() bool { return d.Machines[0].Chosen(d.site) })
		testkit.Check(t, <-result)
		d.expectLiveCopy("m1")
	})
}

func TestRemovalWaitsForConfirmation(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		extra, other := d.NewSite("extra"), d.NewSite("other")
		d.apply(0, d.write(proxiedSite("notes", "http://notes", "")+staticSite("extra", fmt.Sprintf("keys = %q", extra.KeyFile())), "x"))
		before := d.Machines[0].Backend(extra)

		d.Machines[2].Application(other).Set(mt.Failing)
		d.refuse(d.write(proxiedSite("notes", "http://other", ""), ""), "--drop page", "sites")
		if d.Machines[0].Backend(extra) != before {
			t.Error("a revision that was reverted has stopped the site that it would have removed")
		}
		_, err := d.try(0, d.write(proxiedSite("notes", "http://other", ""), ""), "page", "sites")
		testkit.Check(t, err)
	})
}

// TestDoneOnlyOnceAListIsInForce lengthens a list while a machine is down, and then removes it.
func TestDoneOnlyOnceAListIsInForce(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		defining := func(keys, proxy string) string { return d.write(siteWith("notes", "http://notes", keys, proxy), "") }
		expectWaiting := func(keys, want string) {
			t.Helper()
			out, err := d.try(0, defining(keys, ""), "one-at-a-time", "max-requests")
			if err != nil || strings.Contains(out, "Done") || !strings.Contains(out, want) {
				t.Fatalf("apply printed %q and returned %v, want %q instead of Done", out, err, want)
			}
		}
		d.apply(0, defining(notesOn("m1"), ""), "Done")
		d.chosen()
		d.Machines[2].Stop()
		time.Sleep(time.Minute)
		for range 2 {
			expectWaiting(notesOn("m1", "m2"), "the list in force is still m1:")
		}
		d.apply(0, defining(notesOn("m1", "m2"), "max-requests = 99"), "Done")

		testkit.Check(t, d.Machines[2].Start())
		time.Sleep(time.Minute)
		d.apply(0, defining(notesOn("m1", "m3")+"\nfailover-delay = '1h'", "max-requests = 99"), "Done")
		expectWaiting("", "onelease cluster choose --all --destination notes")
	})
}

// TestApplyFailsForAnUnboundList loses the majority between the confirmation of a first list and its storage.
func TestApplyFailsForAnUnboundList(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		first := d.Machines[0]
		insist(d.World, "lead", first.Lead)
		file, result := d.write(siteWith("notes", "http://notes", notesOn("m2"), ""), ""), make(chan error, 1)
		go func() {
			_, err := d.try(0, file)
			result <- err
		}()

		for record := new(rollout.Record); record.Confirmed.Number == 0 && len(result) == 0; {
			time.Sleep(time.Millisecond)
			_ = json.Unmarshal(first.Node().Store().State().Deployment.Record, record) // it is empty at first
		}
		d.LAN.Hang("m1")
		d.LAN.Hang("m2")
		expectError(t, "apply", <-result, "one-at-a-time has not taken effect")
	})
}
