package roster

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
)

func TestLastBackup(t *testing.T) {
	now := time.Unix(10_000, 0)
	s := &controlpb.Status{Backends: []*controlpb.BackendStatus{{Name: "down"}}}
	if got := LastBackup(s, now); got != nil {
		t.Errorf("LastBackup without a report = %d, want nil", *got)
	}

	for _, step := range []struct{ reported, want int64 }{{0, 0}, {9_000, 9_000}, {8_000, 9_000}, {90_000, 9_000}} {
		health := &controlpb.Health{Placement: &controlpb.Placement{BackupUnix: &step.reported}}
		s.Backends = append(s.Backends, &controlpb.BackendStatus{Health: health})
		if got := *LastBackup(s, now); got != step.want {
			t.Errorf("LastBackup after a report of %d = %d, want %d", step.reported, got, step.want)
		}
	}
}

func TestWordsCountOnlyWithoutFields(t *testing.T) {
	for text, want := range map[string]controlpb.Cause{
		"the site is moving from a to b: visitors wait":         controlpb.Cause_CAUSE_MOVE,
		"backend a: service notes: paused for a backup":         controlpb.Cause_CAUSE_BACKUP,
		"backend a: service notes: paused for a release: trial": controlpb.Cause_CAUSE_RELEASE,
	} {
		d := &nodepb.Destination{Owner: "a", Unreachable: text, Paused: true}
		if got := CauseOf(d); got != want {
			t.Errorf("cause of %q from 0.13 = %v, want %v", text, got, want)
		}
		d.Cause = controlpb.Cause_CAUSE_TAKEOVER
		if got := CauseOf(d); got != d.Cause {
			t.Errorf("cause of %q = %v, want the field's %v", text, got, d.Cause)
		}
	}

	n := &nodepb.Node{Name: "a", Problem: DrainedProblem("a", "refused")}
	if got := FaultOf(n); got != "refused" {
		t.Errorf("fault of %q from 0.13 = %q, want its second part", n.Problem, got)
	}
}

func TestMajorityHasEveryWrite(t *testing.T) {
	voter := func(name string) *controlpb.DataCopy { return &controlpb.DataCopy{Backend: name, Voter: true} }
	for name, c := range map[string]struct {
		copies []*controlpb.DataCopy
		want   bool
	}{
		"a takeover":           {[]*controlpb.DataCopy{voter("b"), voter("c")}, false},
		"one other voter":      {[]*controlpb.DataCopy{voter("a"), voter("b")}, true},
		"copies without votes": {[]*controlpb.DataCopy{{Backend: "b"}, {Backend: "c"}}, true},
	} {
		data := &controlpb.Data{State: controlpb.Data_STATE_UNHELD, Chosen: "a", Copies: c.copies}
		if got := MayHaveOnlyCopy(data, "a"); got != c.want {
			t.Errorf("%s: MayHaveOnlyCopy = %t, want %t", name, got, c.want)
		}
	}
}
