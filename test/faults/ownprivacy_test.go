package faults

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

const (
	privateLine   = `private = "address"`
	privateAdvice = "set " + privateLine + ` below name = "notes" in `
)

// startWithPrivateFiles starts the machines with a public site, and then adds private to the files of the first n.
func (d *deployer) startWithPrivateFiles(n int) {
	d.StartAll()
	for _, m := range d.Machines[:n] {
		m.File.Table(d.site).Private = blind.AddressOnly
		m.WriteFile()
	}
}

func (d *deployer) expectNoOwnFileWarning(machines ...*mt.Machine) {
	d.t.Helper()
	time.Sleep(time.Minute)
	for _, m := range machines {
		if status := m.Status(); strings.Contains(status, "own-file") {
			d.t.Errorf("%s warns of its own file:\n%s", m.Name, status)
		}
	}
}

func TestDefinitionMustStayPrivate(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		d := newDeployer(t, w)
		d.startWithPrivateFiles(3)
		d.apply(0, d.write(staticSite("notes", ""), "one"))
		d.apply(0, d.write(staticSite("notes", privateLine), "two"), "within eleven minutes")

		d.refuse(d.write(staticSite("notes", ""), "three"), privateAdvice+"the definition")
		d.apply(0, "", "stays private") // a stored revision does not outlive the directory
		d.Machines[0].AwaitStatus("[!] own-file", privateAdvice+"the definition")
		d.refuse(d.write(staticSite("notes", ""), "one"), privateAdvice+"the definition")
		d.apply(0, d.write(staticSite("notes", privateLine), "three"))
		d.expectNoOwnFileWarning(d.Machines...)
	})
}

// TestUncheckedOwnFileNeedsConsent makes a site private while m3, whose file leaves it public, takes no part.
func TestUncheckedOwnFileNeedsConsent(t *testing.T) {
	t.Parallel()
	for name, follows := range map[string]bool{"down": true, "follows no revisions": false} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				d := newDeployer(t, w)
				m3 := d.Machines[2]
				m3.File.FollowRevisions = follows
				d.startWithPrivateFiles(2)
				d.expectNoOwnFileWarning(d.Machines...)
				if follows {
					m3.Stop()
				}

				private := d.write(staticSite("notes", privateLine), "one")
				d.refuse(private, "cannot be checked on m3")
				d.applyDropping(0, private, []string{"partial"})
				d.apply(0, d.write(staticSite("notes", privateLine), "two")) // the consent is needed only once

				if follows {
					testkit.Check(t, m3.Start())
				}
				m3.AwaitStatus("[!] own-file", privateAdvice)
				d.expectNoOwnFileWarning(d.Machines[:2]...)

				m3.File.Table(d.site).Private = blind.AddressOnly
				m3.WriteFile()
				d.expectNoOwnFileWarning(m3)
			})
		})
	}
}
