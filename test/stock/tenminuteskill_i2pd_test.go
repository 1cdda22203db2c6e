package stock

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/doctor"
)

// tenNames are the names that the document gives to tenMembers.
var tenNames = []string{"a", "b"}

// kill kills the router that serves the visitor, and fetches pages until the other router has
// served five in a row.
func (p *tenMinutesTest) kill() {
	p.t.Helper()
	serving := p.servingRouter()
	var failed, fetched int
	var last, longest time.Duration
	p.net.Router(tenMembers[serving]).Kill()
	killed := time.Now()
	p.checkLossReported(serving)
	for streak := 0; streak < 5; {
		if err := p.fetch("4444", p.address); err == nil {
			streak, fetched = streak+1, fetched+1
			last = time.Since(killed)
		} else {
			streak, failed = 0, failed+1
		}
		longest = max(longest, time.Since(killed)-last)
		if time.Since(killed) > 4*time.Minute {
			p.t.Fatalf("did not get five pages in a row within 4 min of the kill: %d requests, %d failed", fetched+failed, failed)
		}
	}
	p.t.Logf("after kill -9 of router %s, which served the visitor: %d pages, %d failures, at most %.1f s without a page",
		tenNames[serving], fetched, failed, longest.Seconds())
	if now := p.servingRouter(); now == serving {
		p.t.Errorf("pages are still attributed to the killed router %s", tenNames[now])
	}
	if os.Getenv("ONELEASE_SOAK") == "1" {
		p.restore(serving)
	}
}

// restore restarts the lost router, and waits until both routers are listed.
func (p *tenMinutesTest) restore(lost int) {
	p.t.Helper()
	if err := p.net.Router(tenMembers[lost]).Restart(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	p.until(2*time.Minute, "both routers listed again", func() error {
		out, err := p.runner.Output(p.t.Context(), "onelease status --dir site-1")
		if err == nil && !strings.Contains(string(out), "leases of 2 routers") {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
}

// servingRouter returns the router, 0 or 1, that sends most of the packets of a page.
func (p *tenMinutesTest) servingRouter() int {
	p.t.Helper()
	out := func() (packets [2]uint64) {
		var status struct{ Status upprocess.Status }
		text, _ := p.runner.Output(p.t.Context(), "onelease status --dir site-1 --json") // exits with 1 if the site is not ready
		if err := json.Unmarshal(text, &status); err != nil {
			p.t.Fatalf("status: %v: %s", err, text)
		}
		for _, f := range status.Status.Backend.Frontends {
			if i := slices.Index(tenNames, f.Name); i >= 0 {
				packets[i] = f.PacketsOut
			}
		}
		return packets
	}
	before := out()
	if err := p.fetch("4444", p.address); err != nil {
		p.t.Fatal(err)
	}
	after := out()
	if after[1]-before[1] > after[0]-before[0] {
		return 1
	}
	return 0
}

// checkLossReported checks that status and doctor report the loss of a router, and that doctor
// identifies it.
func (p *tenMinutesTest) checkLossReported(lost int) {
	p.t.Helper()
	check := strings.Replace(p.page[p.stepIndex("onelease doctor")].Command, "--stopped", "--running --quick --json", 1)
	p.until(20*time.Second, "status and doctor report the loss", func() error {
		status, _ := p.runner.Output(p.t.Context(), "onelease status --dir site-1") // exits with 1 if the site is not ready
		if !strings.Contains(string(status), "leases of 1 router") {
			return fmt.Errorf("status does not report that one router is left: %s", status)
		}
		out, _ := p.runner.Output(p.t.Context(), check) // exits with 1, since it finds a fault
		var report doctor.Report
		if err := json.Unmarshal(out, &report); err != nil {
			return fmt.Errorf("doctor: %w: %s", err, out)
		}
		for _, r := range report.Results {
			if r.Fault == "router-refused" && r.On == tenNames[lost] {
				return nil
			}
		}
		return fmt.Errorf("doctor does not find the lost router: %s", out)
	})
}
