package tour

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/demo/tally"
)

// These tests show that the tour's checks can fail. Those of cmd/onelease run it.

func TestOnlyALossExcusesAFailedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &browsers{}
		for i := range b.each {
			b.each[i].giveUp = func() {}
		}
		one, beforeLoss := &b.each[0], time.Now()
		b.record(one, beforeLoss, "", io.EOF) // lost
		time.Sleep(time.Second)
		b.undergo(func() {})
		b.record(one, beforeLoss, page("1"), nil) // no sign of a recovery
		b.record(one, time.Now(), "", io.EOF)     // cut
		time.Sleep(3 * time.Second)
		b.record(one, time.Now(), page("1"), nil)
		b.record(one, time.Now(), "", io.EOF) // lost

		if got, want := b.requests(), (tally.Requests{Sent: 5, Answered: 2, Cut: 1, Lost: 2}); got != want {
			t.Errorf("requests = %+v, want %+v", got, want)
		}
		if got := b.recovery(); got != 3*time.Second {
			t.Errorf("recovery = %v, want 3s", got)
		}
		if err := b.awaitPage(t.Context(), "1"); !errors.Is(err, demo.ErrLost) {
			t.Errorf("awaitPage = %v, want ErrLost", err)
		}
	})
}

func TestLeasesMustMatchTheMachines(t *testing.T) {
	var all survey
	for _, tunnel := range []uint32{1, 2} {
		s := &status{machine: &machine{}}
		s.Frontends = []rolestatus.FrontendStatus{{Tunnels: []rolestatus.Tunnel{{Tunnel: tunnel}}}}
		all = append(all, s)
	}
	leases := []i2p.Lease{{Tunnel: 1}, {Tunnel: 2}, {Tunnel: 3}}
	for count := range len(leases) + 1 {
		if err := checkLeases(leases[:count], all); (err == nil) != (count == len(all)) {
			t.Errorf("checkLeases with tunnels 1 to %d = %v, want nil only for those of the two machines", count, err)
		}
	}
}

func TestDownloadDetectsAMissingPart(t *testing.T) {
	const partSize = 16 << 10
	content := downloadContent()
	d := &download{missing: content}
	if _, err := d.Write(content[:partSize]); err != nil {
		t.Fatalf("first part: %v", err)
	}
	if _, err := d.Write(content[2*partSize:]); err == nil {
		t.Error("the third part was accepted after the first")
	}
}

func TestRefusedDownloadIsNotContinued(t *testing.T) {
	const page = `# TYPE onelease_backend_downloads_total counter
onelease_backend_downloads_total{result="continued",site="main"} 1
onelease_backend_downloads_total{result="refused",site="main"} 2
`
	if got, err := downloadsContinued.sum([]byte(page)); got != 1 || err != nil {
		t.Errorf("continued downloads = %v, %v; want 1", got, err)
	}
}

func TestServerNeedsAClearMajority(t *testing.T) {
	a, b := &machine{name: "a"}, &machine{name: "b"}
	before := counter{a: 1000, b: 0}
	for _, test := range []struct {
		after counter
		want  *machine
	}{{before, nil}, {counter{a: 1040, b: 50}, nil}, {counter{a: 1010, b: 50}, b}} {
		if got := test.after.busiestSince(before); got != test.want {
			t.Errorf("busiest with a at %v and b at %v = %v, want %v", test.after[a], test.after[b], got, test.want)
		}
	}
}
