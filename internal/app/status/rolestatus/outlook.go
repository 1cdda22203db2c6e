package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/cluster/nodepb"
	"github.com/onelease/onelease/internal/cluster/roster"
)

// outlookText describes what becomes of the Destinations if no leader returns.
func outlookText(list *nodepb.NodeList, now time.Time) string {
	var parts []string
	for _, d := range roster.ServedAlone(list) {
		parts = append(parts, aloneText(list, d))
	}

	switch first := roster.FirstToExpire(list); {
	case first != nil:
		parts = append(parts, expiryText(list, first, now), roster.CaretakerNote(list, first))
	case len(parts) == 0:
		parts = append(parts, "this balancer does not know when the site expires: see the status of a frontend")
		if i := slices.IndexFunc(list.GetDestinations(), hasCaretaker); i >= 0 {
			parts = append(parts, roster.CaretakerNote(list, list.GetDestinations()[i]))
		}
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

func hasCaretaker(d *nodepb.Destination) bool { return d.GetCaretaker() != nil }

// aloneText describes a Destination that the list's source keeps up without a majority.
func aloneText(list *nodepb.NodeList, d *nodepb.Destination) string {
	since := time.Unix(d.GetCaretaker().GetSince(), 0).UTC().Format("2006-01-02 15:04:05Z")
	text := fmt.Sprintf("this machine (%s) serves %s alone since %s, and its loss or restart would end the site", list.GetSource(), subjectOf(list, d), since)
	if obstacle := d.GetCaretaker().GetObstacle(); obstacle != "" {
		text += "; it cannot renew the LeaseSet at present: " + obstacle
	}
	return text
}

// expiryText describes when visitors lose a Destination, if no leader returns. The
// time is that of the last lease on any machine, so the leases of those that still run may end sooner.
// A machine that reaches no leader cannot know that there is none, so it never states that a site has expired.
func expiryText(list *nodepb.NodeList, d *nodepb.Destination, now time.Time) string {
	subject := subjectOf(list, d)
	expires := time.Unix(d.GetExpires(), 0)
	var condition string
	if !roster.HasStates(list) {
		condition = ", unless the other machines still have a majority"
	}
	if !now.Before(expires) {
		return fmt.Sprintf("the last LeaseSet that this machine knows %s, so visitors cannot reach %s%s", expiresAt(expires, now), subject, condition)
	}

	text := subject + " " + expiresAt(expires, now) + ", at the latest" + condition
	if d.GetOwner() != "" { // only a leader can appoint another
		text += "; without a majority it is down already if " + d.GetOwner() + ", which holds its visitors' sessions, is lost"
	}
	return text
}

// subjectOf names a Destination in a sentence.
func subjectOf(list *nodepb.NodeList, d *nodepb.Destination) string {
	if len(list.GetDestinations()) > 1 {
		return "Destination " + cmp.Or(d.GetSite(), d.GetName())
	}
	return "the site"
}

// expiresAt returns a predicate such as "expires at 04:31:07Z, in 1m38s".
func expiresAt(t, now time.Time) string {
	clock := t.UTC().Format("15:04:05Z")
	if !now.Before(t) {
		return fmt.Sprintf("expired at %s, %s ago", clock, timeLeft(now, t))
	}
	return fmt.Sprintf("expires at %s, in %s", clock, timeLeft(t, now))
}
