package sitestate

import (
	"context"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// Reserve makes a private Destination private in a cluster that does not have it yet, so that it is never
// public there. The errors are those of gRPC.
func (s Stored) Reserve(ctx context.Context, leader *controlplane.Conn, destination i2p.Hash) error {
	if !s.Private() {
		return nil
	}
	_, err := leader.Nodes().ChangePrivacy(ctx, privacy.Change{Auth: blind.Auth(s.Privacy.Auth)}.Request(destination.Base32()))
	return err
}

// AddTo gives one of a cluster's Destinations the stored protections. It can be repeated, and leaves a list
// of clients that the cluster has already. The cluster's errors are those of gRPC.
func (s Stored) AddTo(ctx context.Context, leader *controlplane.Conn, keys *i2p.Keys) error {
	address := keys.Destination.Base32()
	settings, err := s.Settings(keys)
	if err != nil {
		return err
	}

	if s.Private() {
		request := privacy.Change{Auth: settings.Auth, Initial: settings.Clients}.Request(address)
		if settings.Clients != nil {
			request.Initial += "\n" // a list counts even if all of its clients were revoked
		}
		if _, err := leader.Nodes().ChangePrivacy(ctx, request); err != nil {
			return err
		}
	}

	for visitor, until := range s.Blocks {
		change := &visitorpb.Change{Visitor: visitor[:]}
		if !until.IsZero() {
			change.Seconds = uint32(max(time.Until(until)/time.Second, 0) + 1)
		}
		if _, err := leader.Visitors().Survey(ctx, &visitorpb.SurveyRequest{Destination: address, Change: change}); err != nil {
			return err
		}
	}
	return nil
}
