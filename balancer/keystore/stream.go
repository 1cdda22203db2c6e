package keystore

import (
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// This file encrypts other content than keys, such as a backup.

// Encrypt returns a writer that encrypts to w, in the format of age. The result is complete only after Close.
func (s *Secret) Encrypt(w io.Writer) (io.WriteCloser, error) {
	recipient, err := s.seal()
	if err != nil {
		return nil, err
	}
	return age.Encrypt(w, recipient)
}

// Decrypt returns the content of a file that Encrypt has written. It detects truncation, and each read detects damage
// in its own part. The errors are ErrWrongSecret and ErrDamaged.
func (s *Secret) Decrypt(file io.ReaderAt, size int64) (*io.SectionReader, error) {
	identity, err := s.open()
	if err != nil {
		return nil, err
	}

	plain, plainSize, err := age.DecryptReaderAt(file, size, identity)
	mismatch, isMismatch := errors.AsType[*age.NoIdentityMatchError](err)
	switch {
	case err == nil:
		return io.NewSectionReader(plain, 0, plainSize), nil
	case !isMismatch:
		return nil, ErrDamaged // age's own error may quote the file
	case sealedWith(mismatch.StanzaTypes) != s.kind:
		return nil, fmt.Errorf("%w: the file needs its %s, not the %v", ErrWrongSecret, sealedWith(mismatch.StanzaTypes), s)
	}
	return nil, fmt.Errorf("%w: the %v does not open the file", ErrWrongSecret, s)
}
