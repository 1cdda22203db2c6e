package faults

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestMovedProgramKeepsAddressAndNames serves the oldest kind of key and a large one from a cluster, through
// the loss of its first machine. Each site dials the other by a name that only the edge knows.
func TestMovedProgramKeepsAddressAndNames(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	mt.Run(t, 1, func(t *testing.T, w *mt.World) {
		dsa := w.NewSiteWithKeys("dsa", testkit.Must(i2p.GenerateKeysOf(i2p.SigDSASHA1)))
		rsa := w.NewSiteWithKeys("rsa", testkit.Must(i2p.GenerateKeysOf(i2p.SigRSA2048)))
		w.StartCluster(3, dsa, rsa)
		visitor := w.NewVisitor()
		w.Machines[0].Kill()

		m := w.Machines[1]
		book, index := filepath.Join(m.File.Edge, "addressbook"), ""
		for _, s := range w.Sites {
			visitor.Await(s, "", 2*time.Minute)
			index += s.Name + ".i2p," + strings.TrimSuffix(s.Address(), ".b32.i2p") + "\n"
		}
		testkit.Check(t, os.Mkdir(book, 0o750))
		testkit.WriteFile(t, filepath.Join(book, "addresses.csv"), index, 0o640)
		for from, name := range map[*mt.Site]string{dsa: "rsa.i2p:80", rsa: "dsa.i2p:80"} {
			w.Await(from.Name+" to reach "+name, 3*time.Minute, func() bool {
				conn, err := m.Backend(from).Host().DialContext(t.Context(), "i2p", name)
				return err == nil && conn.Close() == nil
			})
		}
	})
}
