package site

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/test/testkit"
)

// A reporter is a node that records the service's health reports.
type reporter struct {
	backend.Node
	reports chan error
}

func (r reporter) ReportHealth(err error) { r.reports <- err }

func TestMissingDirectoryIsUnhealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, r := filepath.Join(t.TempDir(), "www"), reporter{reports: make(chan error, 100)}
		removeFor := func(checks time.Duration) {
			testkit.Check(t, os.RemoveAll(dir))
			time.Sleep(checks * checkInterval)
			testkit.Check(t, os.Mkdir(dir, 0o755))
			time.Sleep(checkInterval)
		}
		go watchHealth(t.Context(), r, 0, rootCheck(r, func() *Service { return &Service{Root: dir} }))
		time.Sleep(checkInterval / 2)
		removeFor(1)
		if len(r.reports) > 0 {
			t.Fatalf("report during a deployment = %v, want none", <-r.reports)
		}
		removeFor(2)
		if err := <-r.reports; err == nil || !strings.Contains(err.Error(), "restore it") {
			t.Errorf("health without the directory = %v, want an error with a fix", err)
		}
		if err := <-r.reports; err != nil {
			t.Errorf("health after it was restored = %v, want nil", err)
		}
	})
}

func TestHangingDiskIsUnhealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, recovered := reporter{reports: make(chan error, 100)}, make(chan error)
		start := time.Now()
		go watchHealth(t.Context(), r, 0, func() error { return <-recovered })
		if err := <-r.reports; err != errHangs || time.Since(start) != checkInterval+healthcheck.RequestTimeout {
			t.Errorf("health after %v = %v, want %v after one timeout", time.Since(start), err, errHangs)
		}

		close(recovered)
		if err := <-r.reports; err != nil {
			t.Errorf("health after the disk has responded = %v, want nil", err)
		}
	})
}
