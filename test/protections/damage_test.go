package protections

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// TestDamageCostsNoProtection damages each file of a single machine, and follows the message. The configuration no longer
// mentions the site's privacy.
func TestDamageCostsNoProtection(t *testing.T) {
	for _, damage := range testkit.Damages {
		t.Run(damage.Name, func(t *testing.T) {
			run(t, func(w *world) {
				p := w.startSite("").protect().renamed("wiki")
				backup := p.backup()
				for _, file := range testkit.Files(p.dir) {
					p.stop()
					path := filepath.Join(p.dir, file)
					if _, err := os.Stat(path); err != nil { // the files of the sessions change their names
						continue
					}
					testkit.Check(w, damage.Apply(path))
					p = p.followRemedy(path, backup)
					p.checkProtections(file+" "+damage.Name, false)
				}
			})
		})
	}
}

// followRemedy starts p, or the place that the message about a damaged file leads to.
func (p *place) followRemedy(path string, backup []byte) *place {
	found, err := clustermember.Inspect(p.dir), p.start()
	if (found == nil) != (err == nil) {
		p.Errorf("with a damaged %s the doctor finds %v, but the start returns %v", path, found, err)
	}
	switch {
	case err == nil:
		return p.awaitReady()
	case !strings.Contains(err.Error(), path):
		p.Fatalf("start = %v, want it to name %s", err, path)
	case strings.Contains(err.Error(), `run "onelease restore" with a backup, its passphrase and a new directory`):
		p = p.newPlace(p.name)
		r := clustermember.Restoration{Dir: p.dir, Keys: p.keys, Backup: testkit.Must(raftstate.ReadBackup(bytes.NewReader(backup)))}
		testkit.Check(p, r.Run())
	case strings.Contains(err.Error(), "delete the file"), strings.Contains(err.Error(), "delete that file"):
		testkit.Check(p, os.Remove(path))
	default:
		p.Fatalf("start = %v, want a remedy", err)
	}
	return p.apply(p.start)
}

// TestStartingAfreshNeedsConsent begins with a damaged state that an earlier release has left, which has no mark.
func TestStartingAfreshNeedsConsent(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("").renamed("wiki")
		p.stop()
		dir := upprocess.SiteDir(p.dir, p.name)
		state, mark := filepath.Join(dir, ledger.SoloFile), filepath.Join(dir, statemark.Name)
		testkit.Check(w, os.Remove(mark))
		testkit.Check(w, os.Truncate(state, 0))
		w.wantError(p.start(), "loses the site's clients, revoked clients and blocks")

		testkit.Check(w, os.Remove(state))
		w.wantError(p.renamed("team").start(), state)
		p.machine = "east"
		w.wantError(p.renamed("wiki").start(), state)
		p.machine = ""
		w.wantError(p.start(), "delete only ledger.bin and state-required in "+dir)

		testkit.Check(w, os.Remove(mark))
		w.wantError(p.start(), privateLine)
		p.site = privateLine
		p.apply(p.start)
	})
}

// TestConversionByAnEarlierRelease leaves the mark of a state that the cluster's has replaced.
func TestConversionByAnEarlierRelease(t *testing.T) {
	run(t, func(w *world) {
		p := w.startSite("").protect().converted()
		p.apply(p.start).stop()
		testkit.Check(w, statemark.Set(upprocess.SiteDir(p.dir, p.name)))
		testkit.Check(w, os.RemoveAll(filepath.Join(p.dir, "members"))) // the machine then looks for former states
		testkit.Check(w, clustermember.Inspect(p.dir))
		p.apply(p.start).checkProtections("after the upgrade", false)
	})
}
