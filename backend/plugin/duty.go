package plugin

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/internal/beat"
)

const dutyPollInterval = 250 * time.Millisecond

func (i *instance) duty() *pluginpb.Duty {
	d := backend.DutyOf(i.s.node)
	return &pluginpb.Duty{
		NotChosen:  !d.Chosen,
		Drained:    d.Drained,
		Unhealthy:  i.healthError() != "",
		OneAtATime: d.OneAtATime,
		Candidate:  d.Candidate,
		Address:    backend.AddressOf(i.s.node),
		TagKey:     backend.TagKeyOf(i.s.node),
	}
}

// sendDuty notifies the plugin of each change of its Duty, until ctx is canceled.
func (i *instance) sendDuty(ctx context.Context) {
	if !backend.HasFailover(i.s.node) {
		return
	}
	var sent *pluginpb.Duty
	for beat.Sleep(ctx, dutyPollInterval) {
		if duty := i.duty(); !proto.Equal(duty, sent) {
			i.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Duty{Duty: duty}})
			sent = duty
		}
	}
}
