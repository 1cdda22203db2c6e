package backupfile

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/onelease/onelease/internal/app/clustermember"
	"github.com/onelease/onelease/internal/app/revision"
	"github.com/onelease/onelease/internal/app/rollout"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// Prepare gives r the backup and its keys, and checks it without writing anything.
func (f *File) Prepare(r *clustermember.Restoration) (err error) {
	r.Backup = f.Backup
	if len(f.Keys) == 0 || r.Keys != nil {
		return r.Check()
	}
	if r.Secret == nil {
		return userfile.Mistake(errors.New("the backup's keys are encrypted: give its passphrase with --passphrase-file"))
	}

	r.Keys, err = clustermember.OpenKeys(f.Keys, r.Secret)
	if err != nil {
		return userfile.Mistake(err)
	}
	if len(f.Backup.Origin.GetSealedKeys()) == 0 { // the lost machine started without a passphrase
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
		return fmt.Errorf("%d files are missing: %w", len(missing), errDamaged)
	}
	return rollout.Seed(dir, f.Revision)
}
