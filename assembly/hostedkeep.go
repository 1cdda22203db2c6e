package assembly

import (
	"fmt"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/internal/ramfile"
)

// A Hosted has no directory. Its tunnels behind an edge outlive it, but are of use only with the same
// encryption key and sessions. It keeps those in memory, under a secret that is derived from its own keys.

// openKept returns the sessions of the Destination's previous Hosted, or else none with the given epoch. It
// returns nil if nothing can be kept.
func (d *Hosted) openKept(epoch uint64) *keptSessions {
	// Visitors must not outlast a change of who may visit.
	purpose := fmt.Sprint("onelease: kept sessions, version 1: ", d.options.privacy, d.options.encryption)
	for _, r := range d.hosting.cfg.Routers {
		if r.Own == nil || r.Own.Running == nil || !r.Own.Running.HasEdge() {
			return nil
		}
		purpose += r.Own.Running.Hash().Base32()
	}
	file, previous, err := ramfile.OpenWithSecret(ctlwire.Derive(d.keys, purpose), keptFormat)
	if err != nil {
		d.hosting.log.Debug("cannot keep sessions in memory", "err", err)
		return nil
	}

	return resumeKept(file, previous.Records, epoch)
}
