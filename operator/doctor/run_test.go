package doctor

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestACheckHangs checks that a hanging check is reported as pending, does not block the others,
// and times out as unknown.
func TestACheckHangs(t *testing.T) {
	var pending []Pending
	synctest.Test(t, func(t *testing.T) {
		s := newSetup(t)
		defer s.network.Close()
		release := make(chan struct{})
		defer close(release)
		s.cfg.Space = func(string) (Space, error) { <-release; return Space{}, nil }
		s.network.Router("b").Freeze()
		s.cfg.Progress = func(all []Pending) { pending = append(pending, all...) }
		start := time.Now()
		report := Run(t.Context(), s.cfg)
		if took := time.Since(start); took > 20*time.Second {
			t.Errorf("Run took %v, want at most 20s", took)
		}
		hung := false
		for _, r := range report.Results {
			hung = hung || (r.Check == checkDisk && r.State == Unknown && strings.Contains(r.Found, "did not finish within 5s"))
		}
		if !hung || report.Failed != 1 {
			t.Errorf("report = %+v, want a timeout of the disk check and 1 failure", report)
		}
	})
	seen := map[string]bool{}
	for _, p := range pending {
		seen[p.Check] = seen[p.Check] || (p.Since > 0 && p.Limit > 0)
		seen[p.Check+" "+p.On] = true
	}
	if !seen[checkDisk] || seen["router a"] {
		t.Errorf("pending checks = %v, want the disk check but not router a", pending)
	}
}

// TestTable checks that fault IDs are unique and that every fault has a hint.
func TestTable(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range Table {
		if c.Limit <= 0 || c.Means == "" || len(c.Faults) == 0 {
			t.Errorf("check %+v lacks a time limit, a description or faults", c)
		}
		for _, f := range c.Faults {
			if seen[f.ID] || f.Means == "" || f.Cure == "" || (f.State != Warn && f.State != Fail) {
				t.Errorf("fault %+v is a duplicate, or lacks a description, a hint or a valid state", f)
			}
			seen[f.ID] = true
		}
	}
	for id := range planted {
		if !seen[id] {
			t.Errorf("planted fault %s is not in Table", id)
		}
	}
}

// TestReportHasNoSecret checks that a report about an invalid secret does not contain the secret.
func TestReportHasNoSecret(t *testing.T) {
	const key, password = "c2VjcmV0c2VjcmV0c2VjcmV0", "pass-phrase"
	report := inSetup(t, func(s *setup) {
		s.cfg.Keys = []string{s.write("site.dat", key)}
		s.cfg.Routers[0].User, s.cfg.Routers[0].Password = "u", password
		s.dials[addrA] = stub{refuses: "Authorization failed"}.dial
	})
	for _, r := range report.Results {
		if strings.Contains(r.Found, key) || strings.Contains(r.Found, password) {
			t.Errorf("result reveals a secret: %+v", r)
		}
	}
	if report.Failed != 2 {
		t.Errorf("%d checks failed, want 2: the key file and the router", report.Failed)
	}
}

func TestReportHasNoPublicAddress(t *testing.T) {
	var report Report
	report.add(passed(checkEdge, "91.1.1.2:7660", "completed a handshake at 91.1.1.2:12345"))
	if r := report.Results[0]; strings.Contains(r.On+r.Found, "91.1.1.2") {
		t.Errorf("result = %+v, want no public address", r)
	}
}
