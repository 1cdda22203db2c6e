package quietlog

import "time"

// settleTimeout is how long an election, or the admission of a member, may make a healthy node's attempts fail.
const settleTimeout = 15 * time.Second

// A Streak keeps a retry loop from warning of failures that are normal while a cluster forms. The zero value is
// ready to use. It is not safe for concurrent use.
type Streak struct {
	failingSince time.Time
}

// Persists records the result of an attempt, and reports whether all have failed for longer than that explains.
func (s *Streak) Persists(err error) bool {
	if err == nil {
		s.failingSince = time.Time{}
		return false
	}
	if s.failingSince.IsZero() {
		s.failingSince = time.Now()
	}
	return time.Since(s.failingSince) >= settleTimeout
}
