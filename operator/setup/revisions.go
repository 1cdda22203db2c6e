package setup

import (
	"errors"
	"slices"
	"strconv"

	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
)

// planFollowing proposes that a new machine follows revisions. An existing file changes only on request.
func (p *Plan) planFollowing(o Options, text string, exists bool) (string, error) {
	if exists && o.Follow == nil {
		return text, nil
	}

	follows := o.Follow == nil || *o.Follow
	switch {
	case follows:
		p.notef("with follow-revisions, onelease apply on any machine of the cluster changes this one's sites, and can run programs here; to decline, add --follow-revisions=false")
	case p.expected != nil && !exists:
		return "", errors.New("--follow-revisions=false: the sites come from a revision: omit the flag, or write this machine's file first")
	}
	return setValue(text, "follow-revisions", strconv.FormatBool(follows)), nil
}

// withoutSites returns another machine's file for this one, which expects its sites from a revision.
func (p *Plan) withoutSites(text string, share func(string) bool, omit ...string) (string, error) {
	return upprocess.WithoutSites(text, p.expected, func(site string) bool {
		if !share(site) {
			p.notef("site %s forwards more than HTTP, so this machine does not serve it; if it runs that server too, add --share %[1]s", site)
		}
		return share(site)
	}, omit...)
}

func (o Options) shares(site string) bool { return slices.Contains(o.Share, site) }

// inForce returns a configuration with the sites that the machine serves, or will serve.
func (p *Plan) inForce(cfg upprocess.Config) (upprocess.Config, error) {
	if p.expected != nil && cfg.FollowRevisions {
		return cfg.Expecting(p.expected)
	}
	return cfg.InForce()
}

// servedManifest returns the revision that a machine serves, or nil.
func servedManifest(cfg upprocess.Config) (*revision.Manifest, error) {
	if !cfg.FollowRevisions {
		return nil, nil
	}
	installed, err := rollout.Stored(cfg.Dir)
	if installed == nil {
		return nil, err
	}
	return installed.Manifest, nil
}

// invitedConfig returns the sites that the cluster of an invitation serves.
func (p *Plan) invitedConfig(invited invitation) (upprocess.Config, error) {
	cfg, err := p.decode(invited.Config)
	if err != nil || invited.Revision == nil {
		return cfg, err
	}
	return cfg.Expecting(invited.Revision)
}
