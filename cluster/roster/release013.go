package roster

import (
	"regexp"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
)

// A peer of release 0.13 sends only a text where later ones add a field. This file alone interprets those texts. Once
// 0.13 is no peer, delete it, and call the getters of the fields instead.

// An Outage is a controlpb.Status or a nodepb.Destination.
type Outage interface {
	GetCause() controlpb.Cause
	GetUnreachable() string
	GetOwner() string
	GetPaused() bool
}

// CauseOf returns the field cause.
func CauseOf(o Outage) controlpb.Cause {
	text := o.GetUnreachable()
	blamesBackends := strings.HasPrefix(text, "backend "+o.GetOwner()+": ")

	switch {
	case o.GetCause() != controlpb.Cause_CAUSE_UNSPECIFIED, text == "":
		return o.GetCause()
	case strings.HasPrefix(text, "the site is moving from "):
		return controlpb.Cause_CAUSE_MOVE
	case o.GetPaused():
		return pauseIn(text)
	case blamesBackends:
		return controlpb.Cause_CAUSE_SERVICES
	case strings.Contains(text, "the netDB has not confirmed the current LeaseSet yet"):
		return controlpb.Cause_CAUSE_UNCONFIRMED
	case strings.Contains(text, "none has the leader's permit yet"):
		return controlpb.Cause_CAUSE_NO_PERMIT
	case strings.HasPrefix(text, "waiting for "):
		return controlpb.Cause_CAUSE_DATA
	}
	return controlpb.Cause_CAUSE_UNSPECIFIED
}

func pauseIn(text string) controlpb.Cause {
	switch {
	case strings.Contains(text, "paused for a release"):
		return controlpb.Cause_CAUSE_RELEASE
	case strings.Contains(text, "paused for a backup"):
		return controlpb.Cause_CAUSE_BACKUP
	}
	return controlpb.Cause_CAUSE_RESTART
}

var failedService = regexp.MustCompile(`(?:^|; )service (\S+): `)

// FailuresOf returns the field failures.
func FailuresOf(h *controlpb.Health) []*controlpb.Failure {
	count := int(h.GetFailedServices())
	if len(h.GetFailures()) > 0 || count == 0 {
		return h.GetFailures()
	}

	text := h.GetServiceError()
	var failures []*controlpb.Failure
	for range strings.Count(text, "a service has recovered from repeated failures") {
		failures = append(failures, &controlpb.Failure{Recovered: true})
	}
	for _, match := range failedService.FindAllStringSubmatch(text, -1) {
		failures = append(failures, &controlpb.Failure{Service: match[1]})
	}
	if len(failures) != count { // the text was cut, or has a failure of no service
		isNamed := func(f *controlpb.Failure) bool { return !f.GetRecovered() }
		failures = slices.DeleteFunc(failures, isNamed)
	}
	if len(failures) < count {
		failures = append(failures, new(controlpb.Failure))
	}

	if h.GetPaused() {
		for _, f := range failures {
			f.Pause = pauseIn(text)
		}
	}
	return failures
}

// FaultOf returns the field fault of a drained backend.
func FaultOf(n *nodepb.Node) string {
	if n.Fault != nil {
		return n.GetFault()
	}
	rest := strings.TrimPrefix(n.GetProblem(), `drained until "onelease undrain `+n.GetName()+`"`)
	return strings.TrimPrefix(rest, "; ")
}
