package released_test

import (
	"crypto/x509"
	"encoding/pem"
	"testing"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestCAOfAHundredYears checks that such a CA keeps its lifetime, and still issues certificates.
func TestCAOfAHundredYears(t *testing.T) {
	t.Parallel()
	for _, release := range releases.Since("0.10") {
		t.Run(release.String(), func(t *testing.T) {
			machine := release.String() + "/joined/one"
			seal := sealedkeys.CASeal(readKeys(t, machine+"/destination.dat"))
			ca := testkit.Must(pki.LoadSealed(copyOf(t, machine), seal))
			if got, want := string(ca.CertPEM()), goldenfiles.Read(t, machine+"/ca.crt"); got != want {
				t.Errorf("certificate of the CA = %q, want the recorded %q", got, want)
			}
			block, _ := pem.Decode(ca.CertPEM())
			cert := testkit.Must(x509.ParseCertificate(block.Bytes))
			if cert.NotAfter.Before(cert.NotBefore.AddDate(100, 0, 0)) {
				t.Errorf("the CA lasts from %v to %v, want a hundred years", cert.NotBefore, cert.NotAfter)
			}

			dir := t.TempDir()
			testkit.Check(t, ca.SaveCredentials(pki.Identity{Cluster: ca.Cluster(), Role: pki.Backend, Name: "new"}, dir))
			if got := testkit.Must(pki.Load(dir)).CAPin(); got != ca.Pin() {
				t.Errorf("CA of a new certificate = %v, want %v", got, ca.Pin())
			}
		})
	}
}
