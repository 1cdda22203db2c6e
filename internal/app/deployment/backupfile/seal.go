package backupfile

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/cluster/sealedkeys"
)

// The content of a backup is encrypted with age, under a secret that derives from the first site's keys. It thus
// opens with whatever a restore needs anyway: the passphrase, or the key file.

// workFactor is the lowest cost of scrypt, since the secret is random.
const workFactor = 1

func contentSecret(first *i2p.Keys) string {
	key := sealedkeys.BackupKey(first)
	return hex.EncodeToString(key[:])
}

// encrypt encrypts to w whatever write writes.
func encrypt(w io.Writer, first *i2p.Keys, write func(io.Writer) error) error {
	recipient, err := age.NewScryptRecipient(contentSecret(first))
	if err != nil {
		return err
	}
	recipient.SetWorkFactor(workFactor)
	plain, err := age.Encrypt(w, recipient)
	if err != nil {
		return err
	}
	if err := write(plain); err != nil {
		return err
	}
	return plain.Close()
}

// decrypt undoes encrypt.
func decrypt(w io.Writer, first *i2p.Keys, sealed io.Reader) error {
	identity, err := age.NewScryptIdentity(contentSecret(first))
	if err != nil {
		return err
	}
	identity.SetMaxWorkFactor(workFactor)
	plain, err := age.Decrypt(sealed, identity)
	if _, wrongKeys := errors.AsType[*age.NoIdentityMatchError](err); wrongKeys {
		return fmt.Errorf("the keys of %s do not open the backup: name the first site's key file with --keys", first.Destination.Base32())
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	_, err = io.Copy(w, plain)
	return err
}

// sealed returns the header and the objects of f as a file of version 3 has them.
func (f *File) sealed() (Header, func(io.Writer) error, error) {
	var content bytes.Buffer
	err := encrypt(&content, f.first, func(w io.Writer) error { return json.NewEncoder(w).Encode(f.Content) })
	objects := func(w io.Writer) error { return encrypt(w, f.first, f.objects) }
	return Header{State: f.State, Keys: f.Keys, Sealed: content.Bytes()}, objects, err
}

// unseal decrypts the Content, unless that is readable already.
func (f *File) unseal(first *i2p.Keys) error {
	if f.Sealed == nil {
		return nil
	}
	var content bytes.Buffer
	if err := decrypt(&content, first, bytes.NewReader(f.Sealed)); err != nil {
		return err
	}
	if json.Unmarshal(content.Bytes(), &f.Content) != nil {
		return errDamaged
	}

	writeSealed := f.objects
	f.Sealed = nil
	f.first = first
	f.objects = func(w io.Writer) error {
		sealed, pipe := io.Pipe()
		defer sealed.Close()
		go func() { pipe.CloseWithError(writeSealed(pipe)) }()
		return decrypt(w, first, sealed)
	}
	return nil
}
