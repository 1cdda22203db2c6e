package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
)

// outlookText describes what becomes of the Destinations if no leader returns.
func outlookText(list *nodepb.NodeList, now time.Time) string {
	var parts []string
	if alone := roster.ServedAlone(list); len(alone) > 0 {
		parts = append(parts, aloneText(list, alone))
	}
	outlasts := func(d *nodepb.Destination) bool { return !roster.NeedsMajority(list, d) }
	if waiting := slices.DeleteFunc(slices.Clone(list.GetDestinations()), outlasts); len(waiting) > 0 {
		parts = append(parts, permitText(list, waiting))
	}
	if first := roster.FirstToExpire(list); first != nil {
		parts = append(parts, expiryText(list, first, now))
	}
	if !roster.HasOutlook(list) {
		parts = append(parts, "this balancer does not know when the site expires: see the status of a frontend")
	}
	return strings.Join(append(parts, caretakerNotes(list)...), "; ")
}

// permitText describes the Destinations that one machine serves, with a leader's permit.
func permitText(list *nodepb.NodeList, all []*nodepb.Destination) string {
	return subjectOf(list, all...) + plural(len(all), " is", " are") + " not served without a majority, which must confirm the one machine that may serve"
}

// aloneText describes the Destinations that the list's source keeps up without a majority.
func aloneText(list *nodepb.NodeList, alone []*nodepb.Destination) string {
	since := alone[0].GetCaretaker().GetSince()
	for _, d := range alone {
		since = min(since, d.GetCaretaker().GetSince())
	}
	return fmt.Sprintf("this machine (%s) serves %s alone since %s, and its loss or restart would end %s", list.GetSource(),
		subjectOf(list, alone...), time.Unix(since, 0).UTC().Format("2006-01-02 15:04:05Z"), plural(len(alone), "the site", "those sites"))
}

// caretakerNotes returns each roster.CaretakerNote once. Among several Destinations, it names those that it concerns.
func caretakerNotes(list *nodepb.NodeList) []string {
	var notes []string
	concerned := map[string][]*nodepb.Destination{}
	for _, d := range list.GetDestinations() {
		note := roster.CaretakerNote(list, d)
		if note != "" && concerned[note] == nil {
			notes = append(notes, note)
		}
		concerned[note] = append(concerned[note], d)
	}

	if len(list.GetDestinations()) > 1 {
		for i, note := range notes {
			notes[i] = subjectOf(list, concerned[note]...) + ": " + note
		}
	}
	return notes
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

// subjectOf names Destinations in a sentence.
func subjectOf(list *nodepb.NodeList, all ...*nodepb.Destination) string {
	if len(list.GetDestinations()) == 1 {
		return "the site"
	}
	var names []string
	for _, d := range all {
		names = append(names, cmp.Or(d.GetSite(), d.GetName()))
	}
	return plural(len(names), "Destination ", "Destinations ") + strings.Join(names, ", ")
}

// expiresAt returns a predicate such as "expires at 04:31:07Z, in 1m38s".
func expiresAt(t, now time.Time) string {
	clock := t.UTC().Format("15:04:05Z")
	if !now.Before(t) {
		return fmt.Sprintf("expired at %s, %s ago", clock, timeLeft(now, t))
	}
	return fmt.Sprintf("expires at %s, in %s", clock, timeLeft(t, now))
}
