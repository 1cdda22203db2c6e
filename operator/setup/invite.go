package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/upprocess"
)

// An invitation is all that a further machine needs. It has the configuration, because a machine that
// served a site without its access list or limits would undo them for all.
type invitation struct {
	Token string `json:"token"`
	// Addresses are the sites' b32 addresses, which the machine's i2pd must not serve too.
	Addresses []string `json:"addresses"`
	Config    string   `json:"config"`
	// Revision, if set, replaces the sites in Config.
	Revision *revision.Manifest `json:"revision,omitempty"`

	token *pki.Token
}

// Invite returns an invitation for the given number of machines. Messages for the operator go to log.
func (h *Machine) Invite(ctx context.Context, machines int, log io.Writer) ([]byte, error) {
	text, err := readText(h.path(configFile))
	if err != nil {
		return nil, fmt.Errorf("%w: run onelease setup --cluster HOST:PORT first", err)
	}
	cfg, err := (&Plan{host: h}).decode(text)
	if err != nil {
		return nil, err
	}
	if cfg.Cluster == "" {
		return nil, errors.New("this machine is not in a cluster: run onelease setup --cluster HOST:PORT first")
	}
	status, err := h.status(ctx, cfg.Control)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", siteUnit, err)
	}
	manifest, err := servedManifest(cfg)
	if err != nil {
		return nil, err
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, program, "cluster", "invite", "--dir", cfg.Dir, "--role", "node", "--uses", strconv.Itoa(machines))
	cmd.Dir = "/"
	token, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		err = errors.New(strings.TrimSpace(strings.TrimPrefix(string(failed.Stderr), "onelease: ")))
	}
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(log, "The invitation is valid for an hour. Anyone with it can obtain the private keys of all sites.\n"+
		"Copy it to each machine, and run there:\n"+
		"  onelease setup --cluster HOST:PORT --join FILE")
	content, err := json.MarshalIndent(invitation{
		Token:     strings.TrimSpace(string(token)),
		Addresses: addressesOf(status),
		Config:    text,
		Revision:  manifest,
	}, "", "\t")
	return append(content, '\n'), err
}

// hashAddress returns a site's b32 address, even if it is private.
func hashAddress(site upprocess.Parts) string {
	return cmp.Or(site.Backend.Destination, site.Destination)
}

func addressesOf(status upprocess.Status) []string {
	if len(status.Sites) == 0 {
		return []string{hashAddress(status.Parts)}
	}
	var all []string
	for _, s := range status.Sites {
		all = append(all, hashAddress(s.Parts))
	}
	return all
}

// readInvitation reads an invitation, or the token of onelease cluster invite.
func readInvitation(path string) (invited invitation, err error) {
	if pki.HasToken(path) {
		return invited, errors.New("--join takes the name of a file, not the token itself, which other users could read")
	}
	content, err := userfile.Read(path, maxFileSize, "invitation")
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf(`%w: --join takes the file of an invitation, not an address: create one with "onelease setup --invite" on a machine of the cluster`, err)
	}
	if err != nil {
		return invited, fmt.Errorf("--join: %w", err)
	}
	if text := strings.TrimSpace(string(userfile.Text(content))); strings.HasPrefix(text, "{") {
		err = userfile.ParseJSON(content, &invited)
	} else {
		invited.Token = text
	}
	if err == nil {
		invited.token, err = pki.ParseToken(invited.Token)
	}
	if err == nil && invited.token.Node.Role != pki.Machine {
		err = fmt.Errorf("the token is for a %s", invited.token.Node.Role)
	}
	if err != nil {
		return invited, fmt.Errorf("--join %s: %w; create the file with onelease setup --invite", path, err)
	}
	return invited, nil
}

// planJoin stores the token for the unit, and reports true, unless dir is a member already.
func (p *Plan) planJoin(invited invitation, dir string) (bool, error) {
	cluster, _ := p.invitedConfig(invited) // its users report an error
	sites := cluster.AllSites()
	p.invitedSites = map[string]i2p.Hash{}
	for i, address := range invited.Addresses {
		hash, err := i2p.ParseBase32(address)
		if err != nil {
			return false, fmt.Errorf("--join: %w", err)
		}
		p.destinations = append(p.destinations, hash)
		if len(sites) == len(invited.Addresses) { // both are in the order of the file
			p.invitedSites[nameOf(sites[i])] = hash
		}
	}
	if member, err := nodedir.Read(dir); err == nil {
		if member.Cluster != invited.token.Node.Cluster {
			return false, fmt.Errorf("--join: this machine is in another cluster: run onelease setup --undo, and move %s, which holds its keys, and %s away", dir, p.host.path(configFile))
		}
		if slices.Contains(invited.token.Balancers, member.Address) || !joinedBefore(dir, invited) {
			return false, nil
		}
		if err := p.planRejoin(dir); err != nil {
			return false, err
		}
	}
	if time.Now().After(invited.token.Expires) {
		return false, errors.New("--join: the invitation has expired, or this machine's clock is wrong: create another with onelease setup --invite")
	}
	path := p.host.path(tokenFile)
	if userfile.Exists(path) {
		p.add(removal{path})
	}
	p.add(&creation{
		path:    path,
		content: invited.Token + "\n",
		mode:    0o600,
		owner:   p.host.service,
		secret:  "the token, until the machine has joined",
	})
	p.usesToken = true
	p.peers = invited.token.Balancers
	return true, nil
}

// joinedBefore reports whether the member in dir is older than the invitation, which would then list it. A
// bare token has no known age.
func joinedBefore(dir string, invited invitation) bool {
	creds, err := pki.Load(dir)
	return err == nil && invited.Config != "" && creds.Expires().Add(-pki.DefaultLife).Before(invited.token.Expires.Add(-time.Hour-time.Second))
}
