package replication

import (
	"cmp"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/raftstate/replica"
)

// figuresInterval is how often the figures in a report change. Each change of the floor is a commit of the balancers.
const figuresInterval = 10 * time.Second

// figures are the parts of a report that change with each write.
type figures struct {
	takenAt    time.Time
	committed  uint64
	cut        replica.Cut
	dailyBytes int64
	busiest    string
}

func (a *Agent) reportLocked(f Facts, copies []copyDir) *controlpb.GroupReport {
	r := &controlpb.GroupReport{Wanted: f.Wanted}
	if len(copies) > 0 {
		newest := copies[len(copies)-1]
		r.Number = newest.number
		r.Id = newest.id
		r.Service = newest.store.Name()
	}

	var problem error
	if s := a.session; s != nil {
		r.Declines = a.refusal.id == s.id
		problem = s.problem
		if s.member != nil && r.Id == s.id {
			problem = cmp.Or(s.describeMemberLocked(r), problem)
		}
		if r.Term != 0 {
			r.StartError = ctlwire.Text(f.StartErr)
		}
	} else if f.Wanted != "" && f.Place == fence.Here && f.Group.GetState() == controlpb.Group_STATE_DISSOLVED {
		problem = f.Obstacle
		if a.refusal.isInForce() {
			problem = a.refusal.err
		}
		r.Declines = problem != nil
	}

	if problem != nil {
		r.Problem = plaintext.Line(problem.Error())
	}
	return r
}

// describeMemberLocked adds the member and any tenure to a report. It returns why the holder's last cut has failed, or nil.
func (s *session) describeMemberLocked(r *controlpb.GroupReport) error {
	status := s.member.Status()
	if time.Since(s.figures.takenAt) >= figuresInterval || s.figures.cut.Time.IsZero() {
		s.figures = s.measureLocked(status)
	}
	if cut := status.Cut; !cut.Time.IsZero() { // an operator chooses a copy by this time
		r.CutUnix = cut.Time.Unix()
	}

	t := s.tenure
	if t == nil || t.holder.Err() != nil {
		return nil
	}
	r.Term = t.holder.Term()
	r.Committed = s.figures.committed
	r.Synced = s.isSynced
	r.DailyBytes = s.figures.dailyBytes
	r.Busiest = plaintext.Line(s.figures.busiest)
	r.TooLarge = s.figures.cut.IsTooLarge()
	for _, m := range status.Members {
		r.Members = append(r.Members, &controlpb.GroupMember{Name: m.Machine, Voter: m.IsVoter, Current: m.IsCurrent})
	}
	err := t.holder.Stats().Err
	r.Blocked = err != nil
	return err
}

func (s *session) measureLocked(status replica.Status) figures {
	f := figures{takenAt: time.Now(), committed: status.Committed, cut: status.Cut}
	if t := s.tenure; t != nil {
		stats := t.holder.Stats()
		days := max(1, time.Since(t.began).Hours()/24)
		f.dailyBytes = int64(float64(stats.Bytes) / days)
		f.busiest = stats.Busiest
	}
	return f
}
