package plugindata

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
)

// The tar format checks only its headers. An archive therefore ends with a seal, which tar ignores: one block with the
// SHA-256 of all before it, and the service's name. Archives of releases up to 0.12 have none.
const (
	sealSize   = 512
	sealPrefix = "onelease archive 1 "
)

func (d *Store) seal(digest []byte) []byte {
	block := make([]byte, sealSize)
	copy(block, fmt.Sprintf("%s%x %s\n", sealPrefix, digest, d.Name()))
	return block
}

// maxPadding is how many zeros other programs may append to an archive.
const maxPadding = 1 << 20

// readSealed lets read consume an archive up to its trailer, and then checks the seal, if there is one.
func (d *Store) readSealed(archive io.Reader, read func(io.Reader) error) error {
	hash := sha256.New()
	if err := read(io.TeeReader(archive, hash)); err != nil {
		return err
	}
	rest, err := io.ReadAll(io.LimitReader(archive, maxPadding))
	if err != nil {
		return err
	}

	found := string(bytes.TrimRight(rest, "\x00"))
	if found == "" {
		return nil
	}
	name, isIntact := strings.CutPrefix(found, fmt.Sprintf("%s%x ", sealPrefix, hash.Sum(nil)))
	name, isWhole := strings.CutSuffix(name, "\n")
	switch {
	case !isIntact || !isWhole:
		return fmt.Errorf("%w: its checksum does not match, so the file was changed; use another one", dircopy.ErrArchive)
	case name != d.Name():
		return fmt.Errorf("the archive has the data of service %.80q: to restore it here all the same, run: head -c -%d FILE | onelease plugin restore %s -", name, sealSize, d.serviceName())
	}
	return nil
}
