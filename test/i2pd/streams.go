package i2pd

import (
	"context"
	"fmt"

	"github.com/onelease/onelease/test/i2pd/samclient"
)

// StreamOptions configures a session for streams.
type StreamOptions struct {
	// Unpublished keeps the LeaseSet out of the netDB, as i2pd's client tunnels and HTTP proxy do,
	// so that only peers that have received a message can reply. SAM sessions are published by
	// default.
	Unpublished bool
	// Params replaces the default options, which are the same as for OpenRemote.
	Params []string
}

// OpenStreams opens a transient SAM stream session on this router. Unless Unpublished is set, its
// LeaseSet has reached a floodfill when OpenStreams returns. The caller must close the session.
func (r *Router) OpenStreams(ctx context.Context, o StreamOptions) (*samclient.Streams, error) {
	params := o.Params
	if len(params) == 0 {
		params = remoteParams
	}
	if o.Unpublished {
		params = append([]string{r.dontPublish()}, params...)
	}
	streams, err := samclient.OpenStreams(ctx, r.SAMAddr(), samclient.Options{Params: params})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r, err)
	}
	if o.Unpublished {
		return streams, nil
	}
	if err := r.network.AwaitLeaseSet(ctx, streams.Hash()); err != nil {
		streams.Close()
		return nil, fmt.Errorf("%s: %w", r, err)
	}
	return streams, nil
}

// dontPublish returns the session option that keeps a LeaseSet out of the netDB.
func (r *Router) dontPublish() string {
	if InvertsDontPublish(r.Version()) {
		return "i2cp.dontPublishLeaseSet=false"
	}
	return "i2cp.dontPublishLeaseSet=true"
}
