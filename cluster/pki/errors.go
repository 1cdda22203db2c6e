package pki

import (
	"errors"

	"github.com/onelease/onelease/internal/userfile"
)

// Errors caused by invalid input: identities, tokens and files.
var (
	// ErrInvalid means that the input is malformed, or that its parts do not belong together.
	ErrInvalid = errors.New("invalid")
	// ErrPermissions means that users other than its owner can read a key file.
	ErrPermissions = userfile.ErrPermissions
	// ErrChanged means that the reloaded files belong to another node.
	ErrChanged = errors.New("another node's certificate")
)

// Certificate errors. A handshake returns them on the side that refuses; the other side sees only a
// TLS alert.
var (
	// ErrNoCertificate means that the peer presented no certificate, although one is required.
	ErrNoCertificate = errors.New("no certificate")
	// ErrNoIdentity means that the certificate does not have exactly one URI, or that its URI is not
	// an identity.
	ErrNoIdentity = errors.New("no identity in the certificate")
	// ErrUntrusted means that the certificate is not signed by the cluster's CA, or not for this
	// use.
	ErrUntrusted = errors.New("not from this cluster's CA")
	// ErrExpired means that the certificate or its CA has expired.
	ErrExpired = errors.New("expired")
	// ErrNotYetValid means that the certificate is not valid yet, which indicates a wrong clock.
	ErrNotYetValid = errors.New("not valid yet")
	// ErrCluster means that the certificate belongs to another cluster.
	ErrCluster = errors.New("belongs to another cluster")
	// ErrRole means that the certificate does not have the expected role.
	ErrRole = errors.New("wrong role")
	// ErrName means that the certificate does not have the expected name.
	ErrName = errors.New("wrong name")
)

// renewHint is the suggested fix for an expired certificate.
const renewHint = "renew with a new token: \"onelease cluster invite\" on a balancer, and \"onelease cluster join\" here with a new directory"
