package serviceset

import (
	"fmt"

	"github.com/onelease/onelease/monitor/admin"
)

// WatchQueue receives the function that counts a proxy's waiting requests.
func (n unitNode) WatchQueue(waiting func() int) { n.unit.waiting.Store(&waiting) }

// checkQueue adds a failed check while requests wait for their turn.
func (u *unit) checkQueue(s *admin.Snapshot) {
	waiting := u.waiting.Load()
	if waiting == nil {
		return
	}
	if n := (*waiting)(); n > 0 {
		s.Advise("queue "+u.Name, false, "", fmt.Sprintf("%d requests wait for the target: raise max-requests if it can take more", n))
	}
}
