package pki

import (
	"fmt"
	"time"
)

// Redate returns ca if its certificate is valid at now. Otherwise it gives the CA in dir a
// certificate that is, with the same name and key, so that all certificates and tokens keep
// verifying. After a crash the files hold the old CA or the new one.
func (ca *CA) Redate(dir string, s Seal, now time.Time) (*CA, error) {
	if checkTime(ca.cert, now) == nil {
		return ca, nil
	}
	next, err := selfSign(ca.cluster, ca.key(), now)
	if err != nil {
		return nil, fmt.Errorf("reissue the CA's certificate: %w", err)
	}
	sealed, err := next.sealed(s)
	if err != nil {
		return nil, err
	}
	for _, f := range []file{
		{caCertFile, publicMode, encodeCerts(ca.cert, next.cert)}, // the seal covers the certificate
		{caSealedFile, secretMode, sealed},
		{caCertFile, publicMode, next.CertPEM()},
	} {
		if err := replaceFile(dir, f); err != nil {
			return nil, fmt.Errorf("reissue the CA's certificate: %w", err)
		}
	}
	return next, nil
}

// Reissue replaces the certificate of the node in dir, whose credentials are old, by one that is
// issued at now.
func (ca *CA) Reissue(old *Credentials, dir string, now time.Time) error {
	cert, err := ca.Issue(old.identity, old.key().Public(), DefaultLife, now)
	if err != nil {
		return err
	}
	next, err := NewCredentials(old.key(), cert, ca.CertPEM())
	if err != nil {
		return err
	}
	return next.Replace(dir)
}
