package watch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/app/admin"
)

// checkChoice adds the check of a Destination that one backend serves at a time.
func checkChoice(snap *admin.Snapshot, s *controlpb.Status) {
	if !s.GetExclusive() {
		return
	}
	order := s.GetPreference()
	text := fmt.Sprintf("%s serves alone; the order of preference is %s", s.GetOwner(), strings.Join(order, ", "))
	if s.GetOwner() == "" {
		text = "no machine serves"
	}
	var problems []string
	if len(order) == 0 {
		text = "no connected machine has one-at-a-time"
		problems = append(problems, "it stays in force until all machines have started without it, or are removed")
	}
	for _, name := range order {
		if !slices.ContainsFunc(s.GetBackends(), func(b *controlpb.BackendStatus) bool { return b.GetName() == name }) {
			problems = append(problems, "one-at-a-time lists "+name+", which has not joined or lacks this site")
		}
	}
	for _, b := range s.GetBackends() {
		if b.GetAttached() && !slices.Equal(b.GetHealth().GetPreference(), order) {
			problems = append(problems, "one-at-a-time differs on "+b.GetName()+": give all machines the same list")
		}
	}
	snap.Advise("chosen", s.GetOwner() != "" && len(problems) == 0, text, strings.Join(append([]string{text}, problems...), "; "))
}
