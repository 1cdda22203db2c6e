package plugin

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/backend/trial"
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
	sameConfinement := s.unconfined == other.unconfined && s.allowNetwork == other.allowNetwork
	return s.sum == other.sum && s.noTLS == other.noTLS && s.limits == other.limits && sameConfinement && slices.Equal(s.env, other.env)
}

// tryInPlace gives the old instance the settings of next, and reports whether it has taken them. If so, it
// takes over the reference to next, and the error is the reason why they were withdrawn again.
func (s *Supervisor) tryInPlace(ctx context.Context, next *spec, a attempt) (applied bool, err error) {
	if next.settings != s.current.settings {
		if !a.old.canUse(next) || !a.old.update(ctx, next.settings) {
			return false, nil
		}
		s.log.Info("plugin settings applied", "pid", a.old.pid())
		err = a.judge(ctx, trial.Candidate{Service: a.old})
	}
	if err == nil {
		s.setCurrent(next)
		return true, nil
	}

	next.release()
	s.refuse(err)
	if !a.old.update(context.WithoutCancel(ctx), s.current.settings) {
		a.old.kill(errors.New("plugin did not take its previous settings back")) // a new process gets them
	}
	return true, err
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
