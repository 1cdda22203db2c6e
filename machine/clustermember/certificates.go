package clustermember

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
)

// A machine has the CA's key, so it reissues its own certificates if their dates are wrong: because
// they were issued under a wrong clock, or because the machine was off for longer than they last.

// repairCertificates reissues the certificates that are not valid now, or damaged. The caller must hold
// m.membersMu once the machine runs.
func (m *Machine) repairCertificates() error {
	now := time.Now()
	ca, err := m.ca.Load().Redate(m.cfg.Dir, sealedkeys.CASeal(m.first), now)
	if err != nil {
		return err
	}
	m.ca.Store(ca)
	dirs := []string{m.cfg.Dir}
	entries, _ := os.ReadDir(membersDir(m.cfg.Dir)) // load has created it
	for _, entry := range entries {
		if dir := filepath.Join(membersDir(m.cfg.Dir), entry.Name()); isMemberDir(dir) {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		creds, err := pki.Load(dir)
		if errors.Is(err, pki.ErrDamaged) && dir != m.cfg.Dir {
			creds, err = m.replaceCredentials(dir)
		}
		if err != nil {
			continue // its user reports that
		}
		reason := creds.Check(now)
		if reason == nil {
			continue
		}
		if err := ca.Reissue(creds, dir, now); err != nil {
			return err
		}
		m.log.Warn("certificate reissued, because its dates do not match the clock", "dir", dir, "expired", errors.Is(reason, pki.ErrExpired))
	}
	m.checkedAt = now.Round(0) // by the wall clock
	return nil
}

// replaceCredentials gives a member whose key or certificates are damaged new ones.
func (m *Machine) replaceCredentials(dir string) (*pki.Credentials, error) {
	info, err := nodedir.Read(dir)
	if err != nil {
		return nil, err
	}
	dest, err := info.ParseDestination()
	if err != nil {
		return nil, err
	}
	id := info.Identity()
	id.Destination = m.scope(dest)
	creds, err := m.ca.Load().NewCredentials(id)
	if err != nil {
		return nil, err
	}
	m.log.Warn("certificate reissued, because a file is damaged or missing", "dir", dir)
	return creds, creds.Overwrite(dir)
}

// recheckInterval is how far the wall clock may move before the certificates are checked again.
const recheckInterval = time.Minute

// checkCertificates repairs the certificates of a running machine, whose clock may have been set
// since its start.
func (m *Machine) checkCertificates() error {
	m.membersMu.Lock()
	defer m.membersMu.Unlock()
	if time.Since(m.checkedAt).Abs() < recheckInterval {
		return nil
	}
	before := m.ca.Load()
	if err := m.repairCertificates(); err != nil || m.ca.Load() == before {
		return err
	}
	return m.node.Unlock(m.first) // loads the CA again
}
