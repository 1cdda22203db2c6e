package backupfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
)

// This file reads the versions that releases up to 0.12 have written. A file with only the state is version 1 of
// raftstate's format. Version 2 is:
//
//	magic | the header's size, in 4 bytes | legacyHeader, as JSON | a stream of objects | SHA-256 of all before
//
// In version 3 the Content and the objects are encrypted with age, under a secret that derives from the first site's keys.
const (
	magic        = "onelease backup\n\x02"
	sealedMagic  = "onelease backup\n\x03"
	headerOffset = int64(len(magic) + 4)

	// workFactor is the lowest cost of scrypt, since that secret is random.
	workFactor = 1
)

// A legacyHeader is all of such a backup but the revision's objects.
type legacyHeader struct {
	// State is a file of version 1.
	State []byte `json:"state"`
	// Keys are the first site's, as package keystore encrypts them.
	Keys []byte `json:"keys,omitempty"`
	// Sealed is the encrypted Content.
	Sealed []byte `json:"sealed,omitempty"`
	Content
}

func isLegacy(start []byte) bool {
	return bytes.HasPrefix(start, []byte(magic)) || bytes.HasPrefix(start, []byte(sealedMagic))
}

func readLegacy(file *io.SectionReader) (*File, error) {
	end := file.Size() - sha256.Size
	if err := verifyDigest(file, end); err != nil {
		return nil, err
	}

	var size [4]byte
	if _, err := file.ReadAt(size[:], int64(len(magic))); err != nil {
		return nil, err
	}
	offset := headerOffset + int64(binary.BigEndian.Uint32(size[:]))
	encoded, err := readEntry(io.NewSectionReader(file, headerOffset, offset-headerOffset))
	var header legacyHeader
	if err != nil || offset > end || json.Unmarshal(encoded, &header) != nil {
		return nil, errDamaged
	}

	f, err := New(header.State)
	if err != nil {
		return nil, err
	}
	f.legacy = header
	f.Content = header.Content
	f.objects = func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(file, offset, end-offset))
		return err
	}
	return f, nil
}

// verifyDigest checks the digest at end.
func verifyDigest(file io.ReaderAt, end int64) error {
	if end < headerOffset {
		return errDamaged
	}
	hash := sha256.New()
	want := make([]byte, sha256.Size)
	if _, err := io.Copy(hash, io.NewSectionReader(file, 0, end)); err != nil {
		return err
	}
	if _, err := file.ReadAt(want, end); err != nil {
		return err
	}
	if !bytes.Equal(hash.Sum(nil), want) {
		return errDamaged
	}
	return nil
}

// openLegacy decrypts the Content with the first site's keys. If they are nil, it takes them from the backup, which
// needs the secret.
func (f *File) openLegacy(first *i2p.Keys, secret *keystore.Secret) (_ *i2p.Keys, err error) {
	isSealed := f.legacy.Sealed != nil
	sealedKeys := f.legacy.Keys
	if len(sealedKeys) == 0 && isSealed {
		sealedKeys = f.Backup.Origin.GetSealedKeys()
	}
	switch {
	case first != nil:
	case len(sealedKeys) == 0 && isSealed:
		return nil, errDamaged
	case len(sealedKeys) == 0:
		return nil, nil // clustermember.Restoration finds the keys, or asks for them
	case secret == nil:
		return nil, userfile.Mistake(errors.New("the backup's keys are encrypted: give its passphrase with --passphrase-file"))
	default:
		first, err = clustermember.OpenKeys(sealedKeys, secret)
	}

	if err == nil && isSealed {
		err = f.unseal(first)
	}
	if err != nil {
		return nil, userfile.Mistake(err)
	}
	return first, nil
}

func (f *File) unseal(first *i2p.Keys) error {
	var content bytes.Buffer
	if err := decrypt(&content, first, bytes.NewReader(f.legacy.Sealed)); err != nil {
		return err
	}
	if json.Unmarshal(content.Bytes(), &f.Content) != nil {
		return errDamaged
	}

	writeSealed := f.objects
	f.legacy.Sealed = nil
	f.objects = func(w io.Writer) error {
		sealed, pipe := io.Pipe()
		defer sealed.Close()
		go func() { pipe.CloseWithError(writeSealed(pipe)) }()
		return decrypt(w, first, sealed)
	}
	return nil
}

func decrypt(w io.Writer, first *i2p.Keys, sealed io.Reader) error {
	key := sealedkeys.BackupKey(first)
	identity, err := age.NewScryptIdentity(hex.EncodeToString(key[:]))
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
