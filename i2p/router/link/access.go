package link

import (
	"context"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/rawio"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/internal/userfile"
)

// An Access lets a program use a router in another process. It holds the router's address and a
// shared key. The router writes it to a file, which the operator copies to other machines; anyone
// who has the file can use the router.
type Access struct {
	// Address is either "unix:" followed by the path of a socket that only the router's user may
	// open, or a host:port for TLS, over which both sides prove that they have the key.
	Address string
	// HasEdge means that the router was behind an edge when it wrote the file.
	HasEdge bool
	key     [32]byte
}

// ErrAccess means that a file is not a valid access file.
var ErrAccess = errors.New("not a router's access file")

// Unix is the prefix of a socket address.
const Unix = "unix:"

// accessFile is the stored form of an Access.
type accessFile struct {
	Version int    `json:"version"`
	Address string `json:"address"`
	Key     []byte `json:"key"`
	Edge    bool   `json:"edge,omitempty"`
}

const maxAccessFile = 4 << 10

// ReadAccess reads an access file.
func ReadAccess(path string) (*Access, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read router access file: %w", err)
	}
	if err := userfile.CheckPrivate(path, info); err != nil {
		return nil, fmt.Errorf("read router access file: %w", err)
	}
	text, err := userfile.Read(path, maxAccessFile, "router access file")
	if err != nil {
		return nil, err
	}

	var f accessFile
	err = userfile.ParseJSON(text, &f)
	switch {
	case err != nil:
		return nil, fmt.Errorf(`%s: %w: "onelease router" writes one, router.access, in its directory: %w`, path, ErrAccess, err)
	case len(f.Key) != 32 || f.Address == "":
		return nil, fmt.Errorf(`%s: %w: "onelease router" writes one, router.access, in its directory`, path, ErrAccess)
	case f.Version != 1:
		return nil, fmt.Errorf("%s: file has format version %d, want 1: use a newer version of this program: %w", path, f.Version, ErrAccess)
	}
	return &Access{Address: f.Address, HasEdge: f.Edge, key: [32]byte(f.Key)}, nil
}

// KeepAccess writes an access file for that address. It keeps the key of an existing file, or
// generates one.
func KeepAccess(path, address string) (*Access, error) { return keepAccess(path, address, false) }

// KeepEdgeAccess is like KeepAccess, for a router behind an edge.
func KeepEdgeAccess(path, address string) (*Access, error) { return keepAccess(path, address, true) }

func keepAccess(path, address string, edge bool) (*Access, error) {
	a, err := ReadAccess(path)
	switch {
	case err == nil && a.Address == address && a.HasEdge == edge:
		return a, nil
	case errors.Is(err, fs.ErrNotExist):
		a = &Access{}
		_, _ = rand.Read(a.key[:])
	case err != nil:
		return nil, err
	}

	a.Address = address
	a.HasEdge = edge
	text, err := json.MarshalIndent(accessFile{Version: 1, Address: address, Key: a.key[:], Edge: edge}, "", "  ")
	if err != nil {
		return nil, err
	}
	return a, atomicfile.Replace(path, append(text, '\n'), 0o600)
}

// Listen listens at the Address, for Serve.
func (a *Access) Listen() (net.Listener, error) {
	if path, ok := strings.CutPrefix(a.Address, Unix); ok {
		if !filepath.IsAbs(path) {
			return nil, fmt.Errorf("%s: want an absolute path", a.Address)
		}
		ln, err := unixsock.Listen(path)
		if err != nil {
			return nil, err
		}
		return rawio.Listener(ln), nil
	}

	config, err := a.tls(serverSide)
	if err != nil {
		return nil, err
	}
	ln, err := longhaul.Listen(a.Address)
	if err != nil {
		return nil, err
	}
	return tls.NewListener(rawio.Listener(ln), config), nil
}

// Dial connects to the router, for Open.
func (a *Access) Dial(ctx context.Context) (net.Conn, error) {
	if path, ok := strings.CutPrefix(a.Address, Unix); ok {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
		return rawio.Conn(conn), err
	}

	config, err := a.tls(clientSide)
	if err != nil {
		return nil, err
	}
	conn, err := longhaul.Dial(ctx, a.Address)
	if err != nil {
		return nil, err
	}

	config.ServerName, _, _ = net.SplitHostPort(a.Address) // cannot fail: the address was just dialed
	encrypted := tls.Client(rawio.Conn(conn), config)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return encrypted, nil
}

// Each end derives a different key pair from the Access's key, so that its messages cannot be
// reflected back to it.
const (
	serverSide = "onelease: router, version 1"
	clientSide = "onelease: client of a router, version 1"
)

func (a *Access) tls(side string) (*tls.Config, error) {
	other := clientSide
	if side == clientSide {
		other = serverSide
	}
	localKey, err := a.deriveKey(side)
	if err != nil {
		return nil, err
	}
	peer, err := a.deriveKey(other)
	if err != nil {
		return nil, err
	}

	cert := x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotBefore:    time.Unix(0, 0),
		NotAfter:     time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC),
	}
	der, err := x509.CreateCertificate(rand.Reader, &cert, &cert, localKey.Public(), localKey)
	if err != nil {
		return nil, err
	}

	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: localKey}},
		ClientAuth:   tls.RequireAnyClientCert,
		// There is no name or authority to verify, only the peer's key.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			hasKey := len(s.PeerCertificates) == 1 && peer.Public().(ed25519.PublicKey).Equal(s.PeerCertificates[0].PublicKey)
			if !hasKey {
				return errors.New("the peer has a different access key: copy the router's access file again")
			}
			return nil
		},
	}, nil
}

func (a *Access) deriveKey(side string) (ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, a.key[:], nil, side, ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	return ed25519.NewKeyFromSeed(seed), nil
}
