package clustermember

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/machine/sitestate"
)

// Inspect returns the damage that would stop a start in the directory of a node or of "onelease up", with its remedy.
// It changes nothing. It leaves a node's own certificate to the caller, and ignores what a start repairs.
func Inspect(dir string) error {
	info, err := nodedir.Read(dir)
	if err != nil && !errors.Is(err, pki.ErrDamaged) && errors.Is(err, fs.ErrNotExist) {
		err = nil // there is no cluster
	}
	if err == nil && info.Role == string(pki.Balancer) {
		_, err = sitestate.ReadCluster(dir)
		if err == nil {
			err = inspectAuthority(dir, info)
		}
	}
	if err != nil {
		return err
	}
	if err := sitestate.Inspect(dir); err != nil {
		return err
	}
	if err := accesslist.Check(dir, accesslist.Site{}); err != nil {
		return err
	}
	if err := inspectFences(dir); err != nil {
		return err
	}
	return inspectRouters(dir)
}

// inspectAuthority checks the CA and the first Destination's keys, as far as that needs no passphrase.
func inspectAuthority(dir string, info nodedir.Info) error {
	if controlplane.HasKeys(dir) {
		if _, err := keystore.ReadSealed(filepath.Join(dir, sealedkeys.FirstFile)); err != nil {
			return explainKeys(err, info.Name)
		}
	}
	keys, err := Site{Dir: firstSiteDir(dir, info)}.localKeys()
	switch {
	case err != nil:
		return explainKeys(err, info.Name)
	case pki.HasOpen(dir):
		_, err = pki.LoadOpen(dir)
	case keys != nil && keys.Destination.Base64() == info.Destination:
		_, err = pki.LoadSealed(dir, sealedkeys.CASeal(keys))
	default:
		if _, err = pki.LoadSealed(dir, pki.Seal{}); errors.Is(err, pki.ErrSealed) {
			return nil
		}
	}
	return err
}

// inspectFences checks the files in which frontends store their fencing tokens.
func inspectFences(dir string) error {
	return inspectJSON(dir, "delete it once you are sure that only one cluster runs",
		"fence.json", "destinations/*/fence.json", "members/*/fence.json", "members/*/destinations/*/fence.json")
}

// inspectRouters checks the keys of the routers without an edge.
func inspectRouters(dir string) error {
	return inspectJSON(dir, "put back a copy, or delete the file, which gives the router a new identity", "router-*/router.keys")
}

// inspectJSON returns an error with the remedy if a file that matches one of the patterns is not JSON.
func inspectJSON(dir, remedy string, patterns ...string) error {
	for _, pattern := range patterns {
		names, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		for _, name := range names {
			path := filepath.Join(dir, name)
			if content, err := os.ReadFile(path); err == nil && !json.Valid(content) {
				return fmt.Errorf("%s is damaged: %s", path, remedy)
			}
		}
	}
	return nil
}
