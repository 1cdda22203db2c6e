package router

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/onelease/onelease/i2p/router/reseed"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// networkFile describes a private network.
type networkFile struct {
	// ID is the netId of its routers.
	ID int `toml:"id"`
	// Routers are files and directories with the initial RouterInfos.
	Routers []string `toml:"routers" value:"path"`
	// Reseed lists URLs of directories with i2pseeds.su3, each ending with "/". Signers maps the
	// signer's name in that file to its certificate.
	Reseed  []string `toml:"reseed"`
	Signers []string `toml:"signers" value:"file"`
	// Floodfill makes this router store the netDB for the others.
	Floodfill bool `toml:"floodfill"`
	// PublicRules is Network.PublicRules.
	PublicRules bool `toml:"public-rules"`
}

// ReadNetwork reads a TOML file that describes a private network, such as the file that "onelease
// simnet --network" creates.
func ReadNetwork(path string) (*Network, error) {
	var f networkFile
	if _, err := tomlconf.ReadFile(path, &f); err != nil {
		return nil, fmt.Errorf("network: %s: %w", path, err)
	}
	if f.ID < 3 || f.ID > 254 {
		return nil, fmt.Errorf("%s: id is %d: a private network needs an ID from 3 to 254", path, f.ID)
	}
	n := &Network{ID: f.ID, Routers: f.Routers, Floodfill: f.Floodfill, PublicRules: f.PublicRules}
	if len(f.Reseed) == 0 {
		return n, nil
	}
	n.Reseed = &reseed.Config{Network: f.ID, Servers: f.Reseed, Signers: reseed.Signers{}}
	for _, certificate := range f.Signers {
		name, key, err := readSigner(certificate)
		if err != nil {
			return nil, fmt.Errorf("%s: signer %s: %w", path, filepath.Base(certificate), err)
		}
		n.Reseed.Signers[name] = key
	}
	return n, nil
}

const maxCertificate = 64 << 10

// readSigner reads a reseed signer's certificate, in the format that stock routers ship.
func readSigner(path string) (name string, key *rsa.PublicKey, err error) {
	text, err := userfile.Read(path, maxCertificate, "certificate")
	if err != nil {
		return "", nil, err
	}
	block, _ := pem.Decode(userfile.PEM(text))
	if block == nil {
		return "", nil, errors.New("want a certificate in PEM")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", nil, err
	}
	key, ok := cert.PublicKey.(*rsa.PublicKey)
	if !ok {
		return "", nil, errors.New("want a certificate with an RSA key")
	}
	return cert.Subject.CommonName, key, nil
}
