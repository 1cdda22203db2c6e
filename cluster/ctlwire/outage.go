package ctlwire

import (
	"errors"

	"github.com/onelease/onelease/cluster/controlpb"
)

// An outage is why a site's new visitors are not served.
type outage struct {
	error
	cause controlpb.Cause
}

func (o outage) Unwrap() error { return o.error }

// WithCause returns an error that has err's text, and that CauseOf recognizes. It returns nil if err is nil.
func WithCause(cause controlpb.Cause, err error) error {
	if err == nil {
		return nil
	}
	return outage{err, cause}
}

// CauseOf returns the cause that WithCause has given to err, if any.
func CauseOf(err error) controlpb.Cause {
	o, _ := errors.AsType[outage](err)
	return o.cause
}

// IsPause reports whether visitors wait for a step that ends by itself.
func IsPause(cause controlpb.Cause) bool { return cause >= controlpb.Cause_CAUSE_RELEASE }

// SetOutage records in s why new visitors are not served.
func SetOutage(s *controlpb.Status, cause controlpb.Cause, text string) {
	s.Unreachable = text
	s.Cause = cause
	s.Paused = IsPause(cause)
}
