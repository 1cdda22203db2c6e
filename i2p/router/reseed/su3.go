package reseed

import (
	"archive/zip"
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/sha512"
	_ "embed"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Errors in reseed files.
var (
	// ErrFormat means that a file is not a su3 file with RouterInfos.
	ErrFormat = errors.New("not a reseed file")
	// ErrSignature means that the file has no trusted signature.
	ErrSignature = errors.New("the reseed file is not signed by a trusted key")
	// ErrOld means that a file is out of date. Its sender may be trying to limit us to a few chosen
	// routers.
	ErrOld = errors.New("the reseed file is out of date")
)

const (
	magic      = "I2Psu3\x00\x00" // with the version of the format
	headerSize = 40
	// signatureType is RSA-4096 with SHA-512.
	signatureType = 6
	signatureSize = 512
	fileTypeZip   = 0
	contentReseed = 3

	// maxFile is Java I2P's limit too.
	maxFile = 1 << 20
	maxAge  = 30 * 24 * time.Hour
	// maxInfos bounds what is unpacked; servers send about a hundred.
	maxInfos = 1000
)

// Signers maps the names of trusted signers to their public keys.
type Signers map[string]*rsa.PublicKey

//go:embed signers.txt
var signersFile string

// DefaultSigners returns the signers that stock routers trust.
func DefaultSigners() Signers {
	all := Signers{}
	for line := range strings.Lines(signersFile) {
		name, key, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok || name == "#" {
			continue
		}
		modulus, err := base64.StdEncoding.DecodeString(key)
		if err != nil {
			panic("reseed: signers.txt: " + err.Error())
		}
		all[name] = &rsa.PublicKey{N: new(big.Int).SetBytes(modulus), E: 65537}
	}
	return all
}

// Parse returns the RouterInfos of a su3 file for the network of that ID. It verifies the file's
// signature, and then skips each RouterInfo whose signature is invalid.
func Parse(file []byte, signers Signers, network int) ([]*i2p.RouterInfo, error) {
	content, err := open(file, signers)
	if err != nil {
		return nil, err
	}
	archive, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	var infos []*i2p.RouterInfo
	for _, f := range archive.File[:min(len(archive.File), maxInfos)] {
		if ri := unpack(f); ri != nil && ri.Options["netId"] == strconv.Itoa(network) {
			infos = append(infos, ri)
		}
	}
	return infos, nil
}

// open returns the content of a su3 file that was signed by one of signers.
//
// The header has these fields, with their sizes in bytes: magic (8), signature type (2), signature
// size (2), zero (1), version size (1), zero (1), signer name size (1), content size (8), zero (1),
// file type (1), zero (1), content type (1), zeros (12). The version, signer name, content and
// signature follow.
func open(b []byte, signers Signers) ([]byte, error) {
	if len(b) < headerSize || string(b[:len(magic)]) != magic {
		return nil, ErrFormat
	}
	be := binary.BigEndian
	if t, size := be.Uint16(b[8:]), be.Uint16(b[10:]); t != signatureType || size != signatureSize {
		return nil, fmt.Errorf("signature of type %d with %d bytes: %w", t, size, ErrFormat)
	}
	if b[25] != fileTypeZip || b[27] != contentReseed {
		return nil, fmt.Errorf("file type %d with content %d: %w", b[25], b[27], ErrFormat)
	}
	versionEnd := headerSize + int(b[13])
	nameEnd := versionEnd + int(b[15])
	size := be.Uint64(b[16:])
	if len(b) < nameEnd+signatureSize || size != uint64(len(b)-nameEnd-signatureSize) {
		return nil, fmt.Errorf("%d bytes: %w", len(b), ErrFormat)
	}
	signed, signature := b[:len(b)-signatureSize], b[len(b)-signatureSize:]
	name := string(b[versionEnd:nameEnd])
	key := signers[name]
	if key == nil {
		return nil, fmt.Errorf("%.80q: %w", name, ErrSignature)
	}
	// The signature is over the hash without the prefix that names its algorithm.
	sum := sha512.Sum512(signed)
	if err := rsa.VerifyPKCS1v15(key, crypto.Hash(0), sum[:], signature); err != nil {
		return nil, fmt.Errorf("signature of %s: %w", name, ErrSignature)
	}
	version := strings.TrimRight(string(b[headerSize:versionEnd]), "\x00")
	made, err := strconv.ParseInt(version, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("version %.40q is not a creation time: %w", version, ErrFormat)
	}
	if age := time.Since(time.Unix(made, 0)); age > maxAge {
		return nil, fmt.Errorf("%d days old: %w", age/(24*time.Hour), ErrOld)
	}
	return b[nameEnd : len(b)-signatureSize], nil
}

// unpack returns the RouterInfo in f, or nil.
func unpack(f *zip.File) *i2p.RouterInfo {
	r, err := f.Open()
	if err != nil {
		return nil
	}
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, i2p.MaxRouterInfo+1))
	if err != nil || len(b) > i2p.MaxRouterInfo {
		return nil
	}
	ri, err := i2p.ParseRouterInfo(b)
	if err != nil || ri.Verify() != nil {
		return nil
	}
	return ri
}
