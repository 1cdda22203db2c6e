package manage

import (
	"context"
	"errors"
	"strings"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/upprocess"
)

// AddClient authorises a client of a private site, and returns the site's earlier settings. Unless the client has a
// public key of its own, AddClient generates its secret key, and returns that in base64.
func (t Target) AddClient(ctx context.Context, site, name string, publicKey *blind.Key) (settings *nodepb.PrivacyReply, secretKey string, err error) {
	settings, err = t.ChangeClients(ctx, site, privacy.Change{})
	if err != nil {
		return nil, "", err
	}

	client := privacy.Client{Name: name}
	switch auth := blind.Auth(settings.GetAuth()); {
	case publicKey == nil:
		key := blind.NewKey()
		client.Key = auth.Listed(key)
		secretKey = key.Base64()
	case auth == blind.PSK:
		return nil, "", errors.New("the site uses pre-shared keys: omit --public-key")
	default:
		client.Key = *publicKey
	}

	_, err = t.ChangeClients(ctx, site, privacy.Change{Add: &client})
	return settings, secretKey, err
}

// ChangeClients applies a change to a private site, and returns its settings. The site's name may be empty if there
// is only one. ChangeClients fails if the site is public.
func (t Target) ChangeClients(ctx context.Context, site string, change privacy.Change) (reply *nodepb.PrivacyReply, err error) {
	node, isCluster, err := t.findCluster()
	if err != nil {
		return nil, err
	}

	if isCluster {
		reply, err = t.changeAtLeader(ctx, site, change, node.FirstSite)
	} else {
		reply, err = t.changeAtProcess(ctx, site, change)
	}
	if err == nil && reply.GetAuth() == "" {
		err = errors.New("the site is public, and has no clients: see --private of onelease up")
	}
	return reply, err
}

// checkSite requires a site's name if there are several sites, so that no client is added to the wrong one.
func checkSite(site string, sites []string) error {
	if site == "" && len(sites) > 1 {
		return errors.New("there are several sites: choose one with --site, of " + strings.Join(sites, ", "))
	}
	return nil
}

func (t Target) changeAtProcess(ctx context.Context, site string, change privacy.Change) (*nodepb.PrivacyReply, error) {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()

	running, err := upprocess.Ask(ctx, t.Socket())
	if err != nil {
		return nil, t.explainStopped(err)
	}
	if err := checkSite(site, running.SiteNames()); err != nil {
		return nil, err
	}
	return upprocess.ChangeClients(ctx, t.Socket(), change.Request(site))
}

// changeAtLeader takes firstSite as in nodedir.Info.
func (t Target) changeAtLeader(ctx context.Context, site string, change privacy.Change, firstSite string) (reply *nodepb.PrivacyReply, err error) {
	err = t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		all, err := leader.Destinations(ctx)
		if err != nil {
			return err
		}
		var sites []string
		for _, d := range all {
			sites = append(sites, siteOf(d.GetName(), firstSite))
		}
		if err := checkSite(site, sites); err != nil {
			return err
		}

		destination := site
		if site == siteOf(controlplane.FirstDestination, firstSite) {
			destination = ""
		}
		reply, err = leader.Nodes().ChangePrivacy(ctx, change.Request(destination))
		return err
	})
	return reply, err
}
