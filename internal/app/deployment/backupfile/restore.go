package backupfile

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/deployment/revision"
	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/lib/quantity"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// Open decrypts the Content with the first site's keys. If they are nil, it takes them from the backup, which
// needs the secret. It returns the keys.
func (f *File) Open(first *i2p.Keys, secret *keystore.Secret) (_ *i2p.Keys, err error) {
	sealedKeys := f.Keys
	if len(sealedKeys) == 0 && f.Sealed != nil {
		sealedKeys = f.Backup.Origin.GetSealedKeys()
	}
	switch {
	case first != nil:
	case len(sealedKeys) == 0 && f.Sealed != nil:
		return nil, errDamaged
	case len(sealedKeys) == 0:
		return nil, nil // clustermember.Restoration finds the keys, or asks for them
	case secret == nil:
		return nil, userfile.Mistake(errors.New("the backup's keys are encrypted: give its passphrase with --passphrase-file"))
	default:
		first, err = clustermember.OpenKeys(sealedKeys, secret)
	}

	if err == nil {
		err = f.unseal(first)
	}
	if err != nil {
		return nil, userfile.Mistake(err)
	}
	return first, nil
}

// Prepare opens the backup, gives it and its keys to r, and checks r without writing anything.
func (f *File) Prepare(r *clustermember.Restoration) (err error) {
	secretIsForBackup := r.Keys == nil && len(f.Keys) > 0 && len(f.Backup.Origin.GetSealedKeys()) == 0
	r.Backup = f.Backup
	r.Keys, err = f.Open(r.Keys, r.Secret)
	if err != nil {
		return err
	}
	if secretIsForBackup { // the lost machine started without a passphrase
		r.Secret = nil
	}
	return r.Check()
}

// Restore creates r.Dir. A process that follows revisions adopts the backup's when it starts there.
func (f *File) Restore(r *clustermember.Restoration) error {
	if err := f.Prepare(r); err != nil {
		return err
	}
	if f.Manifest == nil {
		return r.Run()
	}

	// The revision goes first, because the state makes the directory refuse another attempt.
	err := f.restoreRevision(r.Dir)
	if err == nil {
		err = r.Run()
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(rollout.Dir(r.Dir)))
	}
	return nil
}

func (f *File) restoreRevision(dir string) error {
	store := revision.NewStore(rollout.Dir(dir))
	objects := revision.Source(func(w io.Writer, _ []revision.Digest) error { return f.objects(w) }).Open(nil)
	defer objects.Close()
	if err := store.Receive(objects); err != nil {
		return err
	}

	missing, err := store.Missing(f.Revision.Digest)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		return fmt.Errorf("the backup lacks %s: %w", quantity.Of(len(missing), "file"), errDamaged)
	}
	return rollout.Seed(dir, f.Revision)
}
