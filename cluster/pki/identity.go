package pki

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/nodename"
)

// A Role is what a certificate's owner does in the cluster.
type Role string

// The roles. A Guest hosts its own Destinations on the routers of the cluster's frontends, and has
// no access to the cluster's Destinations. Operator is for people who use the command line.
const (
	Balancer Role = "balancer"
	Frontend Role = "frontend"
	Backend  Role = "backend"
	Guest    Role = "guest"
	Operator Role = "operator"
)

// Valid reports whether r is one of the roles.
func (r Role) Valid() bool {
	return slices.Contains([]Role{Balancer, Frontend, Backend, Guest, Operator}, r)
}

const (
	clusterSize = 16 // bytes in a cluster's ID, before hex encoding
	scheme      = "onelease"
)

// An Identity names the owner of a certificate. It is encoded as the certificate's only URI:
// onelease://<cluster>/<role>/<name>, followed by /<destination> if Destination is set. Earlier
// releases reject the longer form, so they cannot mistake a backend of an added Destination for a
// backend of the first.
type Identity struct {
	// Cluster is the cluster's ID: 32 hex digits, lower case.
	Cluster string
	Role    Role
	// Name is 1 to 64 characters of a-z 0-9 . - _
	Name string
	// Destination is the b32 address of the added Destination that a backend may serve. It is
	// empty for the backends of the cluster's first Destination, and for all other roles.
	Destination string
}

// FullName returns Name, followed by a slash and Destination if that is set.
func (id Identity) FullName() string {
	if id.Destination == "" {
		return id.Name
	}
	return id.Name + "/" + id.Destination
}

// NewCluster returns a random ID for a new cluster.
func NewCluster() string {
	var id [clusterSize]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

// ParseIdentity parses exactly the format that String writes. The error is ErrInvalid.
func ParseIdentity(uri string) (Identity, error) {
	rest, ok := strings.CutPrefix(uri, scheme+"://")
	parts := strings.Split(rest, "/")
	if !ok || (len(parts) != 3 && (len(parts) != 4 || parts[3] == "")) {
		return Identity{}, fmt.Errorf("identity %.120q: want %s://CLUSTER/ROLE/NAME: %w", uri, scheme, ErrInvalid)
	}
	id := Identity{Cluster: parts[0], Role: Role(parts[1]), Name: parts[2]}
	if len(parts) == 4 {
		id.Destination = parts[3]
	}
	if err := id.Validate(); err != nil {
		return Identity{}, err
	}
	return id, nil
}

// String returns the identity's URI.
func (id Identity) String() string {
	return scheme + "://" + id.Cluster + "/" + string(id.Role) + "/" + id.FullName()
}

// Validate returns an ErrInvalid that names the invalid part, or nil.
func (id Identity) Validate() error {
	if err := validCluster(id.Cluster); err != nil {
		return err
	}
	if !id.Role.Valid() {
		return fmt.Errorf("role %.80q: want balancer, frontend, backend, guest or operator: %w", id.Role, ErrInvalid)
	}
	if id.Destination != "" && (id.Role != Backend || !b32Pattern.MatchString(id.Destination)) {
		return fmt.Errorf("%s of Destination %.80q: want a backend and a b32 address: %w", id.Role, id.Destination, ErrInvalid)
	}
	return validName("name", id.Name)
}

var b32Pattern = regexp.MustCompile(`^[a-z2-7]{52}\.b32\.i2p$`)

func validCluster(id string) error {
	if len(id) != 2*clusterSize || strings.Trim(id, "0123456789abcdef") != "" {
		return fmt.Errorf("cluster ID %.80q: want %d hex digits in lower case: %w", id, 2*clusterSize, ErrInvalid)
	}
	return nil
}

func validName(field, name string) error {
	if !nodename.Valid(name) {
		return fmt.Errorf("%s %.80q: want %s: %w", field, name, nodename.Rule, ErrInvalid)
	}
	return nil
}

// NameOf returns the Name of a certificate's identity; see IdentityOf.
func NameOf(cert *x509.Certificate) (string, error) {
	id, err := IdentityOf(cert)
	return id.Name, err
}

// IdentityOf returns the identity in a certificate. It does not verify the certificate chain, so
// the identity is only a claim until the caller has done that. The error is ErrNoIdentity.
func IdentityOf(cert *x509.Certificate) (Identity, error) {
	if n := len(cert.URIs); n != 1 {
		return Identity{}, fmt.Errorf("certificate %.80q has %d URIs, want 1: %w", cert.Subject.CommonName, n, ErrNoIdentity)
	}
	id, err := ParseIdentity(cert.URIs[0].String())
	if err != nil {
		return Identity{}, fmt.Errorf("certificate %.80q: %w: %w", cert.Subject.CommonName, ErrNoIdentity, err)
	}
	return id, nil
}

func (id Identity) url() *url.URL {
	return &url.URL{Scheme: scheme, Host: id.Cluster, Path: "/" + string(id.Role) + "/" + id.FullName()}
}
