package plugin

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
)

// updateTimeout is how long a plugin may take to reply to an Update.
const updateTimeout = 5 * time.Second

// UpdateFrom is like ReloadFrom, but keeps the running instance and its streams if only the settings
// have changed, and the plugin can apply them: see backend.Updater.
func (s *Supervisor) UpdateFrom(ctx context.Context, c Config) error {
	if err := c.check(); err != nil {
		return err
	}
	return s.request(reload{ctx: ctx, source: &c, inPlace: true})
}

// sameProgram reports whether two specs differ at most in their settings.
func (s *spec) sameProgram(other *spec) bool {
	return s.sum == other.sum && s.noTLS == other.noTLS && s.limits == other.limits
}

// update offers new settings to a running instance, and reports whether it has applied them.
func (i *instance) update(ctx context.Context, settings string) bool {
	if !i.takesUpdates {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()
	id := rand.Uint64()
	i.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Update{Update: &pluginpb.Update{Id: id, Settings: settings}}})
	for {
		select {
		case reply := <-i.updated:
			if reply.GetId() == id {
				return reply.GetApplied()
			}
		case <-i.closing:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// noteUpdated passes a reply to update. It replaces an earlier one that came too late.
func (i *instance) noteUpdated(reply *pluginpb.Updated) {
	select {
	case <-i.updated:
	default:
	}
	i.updated <- reply
}
