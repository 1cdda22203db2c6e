package protections

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
)

const privateLine = `private = "psk"`

func (w *world) checkMark(path, want string) {
	w.Helper()
	if got := testkit.Must(i2p.ReadKeyFile(path)).Privacy(); got != want {
		w.Errorf("privacy of %s = %q, want %q", path, got, want)
	}
}

// TestKeyFileStartsNoPublicSite loses a private site's directory, starts from its key file, and follows the advice.
func TestKeyFileStartsNoPublicSite(t *testing.T) {
	starts := map[string]func(*place) (step func() error){
		"single machine": func(p *place) func() error { return p.start },
		"new cluster":    func(p *place) func() error { return p.converted().start },
		"reload": func(p *place) func() error {
			return p.renamed("").apply(p.start).renamed("wiki").reload
		},
		"running cluster": func(p *place) func() error {
			return p.converted().renamed("").apply(p.start).renamed("wiki").reload
		},
	}
	for name, prepare := range starts {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.startSite("").stop()

				p := w.newPlace("wiki")
				step := prepare(p)
				w.wantError(step(), privateLine)
				p.site = `private = "address"`
				w.wantError(step(), privateLine)

				p.site = privateLine
				if fault := protections[0].check(p.apply(step)); fault != "" {
					w.Error(fault)
				}
			})
		})
	}
}

func TestKeysCanBeMadePublic(t *testing.T) {
	run(t, func(w *world) {
		w.startSite("").stop()
		keys := testkit.Must(i2p.ReadKeyFile(w.keyFile)).WithPrivacy("")
		w.keyFile = testkit.TempFile(w, "public.dat", string(keys.Bytes()), 0o600)

		p := w.newPlace("wiki")
		if got, want := p.apply(p.start).running().Address(), keys.Destination.Base32(); got != want {
			w.Errorf("address = %s, want %s", got, want)
		}
		w.checkMark(w.keyFile, "")
	})
}

// TestOldKeyFileIsMarked starts a private site whose key file and configuration do not say so, as in 0.12.
func TestOldKeyFileIsMarked(t *testing.T) {
	for _, machine := range []string{"", "east"} {
		t.Run("machine "+machine, func(t *testing.T) {
			run(t, func(w *world) {
				p := w.startSite(machine)
				p.stop()
				p.site = ""

				text := w.keys.Base64()
				w.keyFile = testkit.TempFile(w, "cannot-be-marked", text[:76]+"\n"+text[76:], 0o600)
				w.wantError(p.start(), privateLine)

				w.keyFile = testkit.TempFile(w, "site.dat", string(w.keys.Bytes()), 0o600)
				p.apply(p.start)
				w.checkMark(w.keyFile, "psk")
			})
		})
	}
}

func TestAllMachinesMarkTheirKeys(t *testing.T) {
	run(t, func(w *world) {
		east := w.newPlace("wiki").converted()
		east.apply(east.start)
		west := east.invited("west")
		west.apply(west.start)

		change := privacy.Change{Auth: blind.X25519}
		testkit.Must(east.leader().Nodes().ChangePrivacy(w.Context(), change.Request(w.firstKeys.Destination.Base32())))
		time.Sleep(5 * time.Second)

		w.checkMark(w.firstKeyFile, "x25519")
		w.checkMark(filepath.Join(west.dir, "destination.dat"), "x25519")
		w.checkMark(w.keyFile, "")
	})
}

func TestPublicPredecessorStopsForAPrivateSuccessor(t *testing.T) {
	for setting, wantStop := range map[string]bool{privateLine: true, "": false} {
		t.Run(setting, func(t *testing.T) {
			run(t, func(w *world) {
				p := w.newPlace("wiki")
				p.apply(p.start)
				next := p.successor("wiki")
				next.site = setting
				next.apply(next.start)

				time.Sleep(time.Minute)
				if stopped := strings.Contains(w.log.String(), "site was taken over and no visitors remain"); stopped != wantStop {
					w.Errorf("the predecessor has stopped = %v, want %v", stopped, wantStop)
				}
			})
		})
	}
}
