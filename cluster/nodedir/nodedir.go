// Package nodedir reads and writes node.json, which identifies the node that a directory belongs
// to. "onelease cluster init" and "onelease cluster join" write it next to the node's certificate
// (package pki). The package does not depend on the balancer, so that a program can take part in a
// cluster without linking Raft.
//
// This package is unsupported: any release may change, move or delete it.
package nodedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// FileName is the name of the file in a node's directory.
const FileName = "node.json"

// FirstDestination is the name of the Destination that a cluster was created with.
const FirstDestination = "default"

// format is the version of the file's format. Files that name no format have format 1.
const format = 1

// ErrInvalid means that the file is malformed, or has an unknown format.
var ErrInvalid = errors.New("invalid")

// An Info holds the name and role of a node, and the addresses of its cluster.
type Info struct {
	// Format is set by Write.
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	Role    string `json:"role"`
	Name    string `json:"name"`
	// Destination is in I2P base64.
	Destination string `json:"destination"`
	// DestinationName is set for a backend of an added Destination.
	DestinationName string `json:"destination_name,omitempty"`
	// FirstSite is the name that "onelease up" uses for the first Destination. It is set on the
	// balancers of a cluster that began as such a process.
	FirstSite string `json:"first_site,omitempty"`
	// Address is the host:port at which other nodes reach a balancer.
	Address string `json:"address,omitempty"`
	// Balancers are the addresses of the balancers as the node last learned them.
	Balancers []string `json:"balancers,omitempty"`
	// Routers is the kind of router that a backend's cluster used last: "stock", "own" or empty.
	Routers string `json:"routers,omitempty"`
	// Voter means that the balancer has a vote.
	Voter bool `json:"voter,omitempty"`
	// First means that this balancer created the cluster.
	First bool `json:"first,omitempty"`
	// HasState means that this balancer's Raft state has been created, so that it must not start without one.
	HasState bool `json:"has_state,omitempty"`
	// Expect is the number of voters that a new cluster needs before a balancer leads.
	Expect int `json:"expect,omitempty"`
	// Recovered is when the cluster was last recovered or restored in this directory, in Unix seconds.
	Recovered int64 `json:"recovered,omitempty"`
}

// Read reads node.json from a node's directory. It returns ErrInvalid or a file system error. Either is also
// a pki.ErrDamaged if dir has belonged to a node.
func Read(dir string) (Info, error) {
	var info Info
	path := filepath.Join(dir, FileName)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if creds, loadErr := pki.Load(dir); loadErr == nil {
			return info, pki.Damaged(err, creds.Identity().Name)
		}
		return info, fmt.Errorf("%s is not the directory of a node: create one with \"onelease cluster init\" or \"onelease cluster join\": %w", dir, err)
	}
	if err == nil {
		if err = userfile.ParseJSON(b, &info); err != nil {
			err = fmt.Errorf("%w: %w", ErrInvalid, err)
		}
	}
	if err == nil && info.Format > format {
		return info, fmt.Errorf("%s has format %d, but this program reads %d: use the version that wrote it, or a later one: %w", path, info.Format, format, ErrInvalid)
	}
	if err == nil && (info.Name == "" || info.Cluster == "") {
		err = ErrInvalid
	}
	if errors.Is(err, ErrInvalid) {
		return info, pki.Damaged(fmt.Errorf("%s: %w", path, err), "")
	}
	return info, err
}

// RecordState sets HasState in dir's file.
func RecordState(dir string) error {
	info, err := Read(dir)
	if err != nil || info.HasState {
		return err
	}
	info.HasState = true
	return info.Write(dir)
}

// NeedsState reports whether the balancer has had a Raft state. Up to release 0.7 that was not recorded, but a machine
// that created its cluster has always begun with one.
func (i Info) NeedsState() bool {
	isFirstMachine := i.First && i.FirstSite != ""
	return i.HasState || isFirstMachine
}

// Write writes node.json to dir, which completes a new directory.
func (i Info) Write(dir string) error {
	i.Format = format
	b, err := json.MarshalIndent(i, "", "\t")
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, FileName), append(b, '\n'), 0o600)
}

// ParseDestination parses i.Destination.
func (i Info) ParseDestination() (i2p.Destination, error) {
	dest, err := i2p.ParseDestinationBase64(i.Destination)
	if err != nil {
		return dest, pki.Damaged(fmt.Errorf("%s: Destination: %w", FileName, err), i.Name)
	}
	return dest, nil
}

// Identity returns the identity that the node's certificate must have.
func (i Info) Identity() pki.Identity {
	return pki.Identity{Cluster: i.Cluster, Role: pki.Role(i.Role), Name: i.Name}
}

// Hint is the suggested fix for a missing directory.
const Hint = `name the node's directory, which "onelease cluster init" or "onelease cluster join" has created`

// ErrNotSet means that a role's settings name no directory.
var ErrNotSet = errors.New("--dir is not set: " + Hint)
