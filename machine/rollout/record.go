package rollout

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/machine/revision"
)

const (
	// keptRevisions is how many rollbacks in a row are possible.
	keptRevisions = 4
	// keptOutcomes lets a slow command find its result after others have followed.
	keptOutcomes = 3
	// maxFailureLength limits Outcome.Failure, in bytes.
	maxFailureLength = 1200
)

// A Revision is a numbered manifest. The zero value stands for each machine's own file.
type Revision struct {
	Number uint64          `json:"number"`
	Digest revision.Digest `json:"digest,omitzero"`
}

func (r Revision) String() string {
	if r.Digest.IsZero() {
		return "the local configuration"
	}
	return fmt.Sprint("revision ", r.Number)
}

// A Record is what the machines agree on. Only the leader changes it:
//
//	         begin             admit: the last machine has passed its probation
//	no Trial -----> Trial <--.
//	    ^            | | `---'
//	    |--confirm---' |       all machines have passed
//	    `--revert------'       one has failed or does not respond, or the operator has canceled
type Record struct {
	// Seq increases with every change.
	Seq       uint64   `json:"seq"`
	Confirmed Revision `json:"confirmed"`
	// Earlier are the revisions that rollbacks return to, the oldest first.
	Earlier []Revision `json:"earlier,omitempty"`
	// Undone are those that rollbacks have left, the oldest first. The next new revision drops them.
	Undone []Revision `json:"undone,omitempty"`
	// Withdrawn is the ID of the last confirmed Trial with Withdraws. Only 0.13 reads it.
	Withdrawn  uint64    `json:"withdrawn,omitempty"`
	LastNumber uint64    `json:"last_number"`
	Trial      Trial     `json:"trial,omitzero"`
	Outcomes   []Outcome `json:"outcomes,omitempty"`
}

// A Trial is a deployment in progress.
type Trial struct {
	// ID is the Seq at which it began, or 0 if there is none.
	ID       uint64   `json:"id"`
	Revision Revision `json:"revision"`
	// Machines have stored and checked the revision. The first Admitted of them serve it.
	Machines []string `json:"machines"`
	Admitted int      `json:"admitted"`
	// First adds the new sites to the cluster. It defaults to the first of Machines.
	First string `json:"first,omitempty"`
	// MayLosePages means that the operator has named PageLoss.
	MayLosePages bool `json:"may_lose_pages,omitempty"`
	// Withdraws is always sent, since a machine of 0.13 otherwise keeps serving the files that the revision removes.
	Withdraws bool `json:"withdraws,omitempty"`
}

// PageLoss is the name with which an operator accepts a revision whose pages or health checks fail.
const PageLoss = "page"

func (t Trial) admitted() []string { return t.Machines[:min(max(t.Admitted, 0), len(t.Machines))] }

// An Outcome is the result of a Trial.
type Outcome struct {
	ID uint64 `json:"id"`
	// Failure is empty if the revision was confirmed.
	Failure string `json:"failure,omitempty"`
}

func (r Record) begin(t Trial) Record {
	r.Seq++
	r.Trial = t
	r.Trial.Admitted = 1
	r.LastNumber = max(r.LastNumber, t.Revision.Number)
	return r
}

func (r Record) admit() Record {
	r.Seq++
	r.Trial.Admitted++
	return r
}

func (r Record) confirm() Record {
	line := r.stored()
	if i := slices.Index(line, r.Trial.Revision); i >= 0 { // a return to a stored one
		r.Earlier, r.Undone = line[:i:i], line[i+1:]
	} else {
		r.Earlier = appendWithin(r.Earlier, r.Confirmed, keptRevisions)
		r.Undone = nil
	}

	r.Confirmed = r.Trial.Revision
	if r.Trial.Withdraws {
		r.Withdrawn = r.Trial.ID
	}
	return r.end("")
}

func (r Record) revert(format string, args ...any) Record {
	failure := fmt.Sprintf(format, args...)
	if len(failure) > maxFailureLength { // its end says what has become of a plugin's data
		const gap = " [...] "
		half := (maxFailureLength - len(gap)) / 2
		failure = failure[:half] + gap + failure[len(failure)-half:]
	}
	return r.end(strings.ToValidUTF8(failure, ""))
}

func (r Record) end(failure string) Record {
	r.Seq++
	r.Outcomes = appendWithin(r.Outcomes, Outcome{r.Trial.ID, failure}, keptOutcomes)
	r.Trial = Trial{}
	return r
}

// appendWithin returns a new list that ends with v, and has at most limit elements.
func appendWithin[T any](list []T, v T, limit int) []T {
	return append(slices.Clone(list[max(0, len(list)+1-limit):]), v)
}

func (r Record) outcome(id uint64) (Outcome, bool) {
	i := slices.IndexFunc(r.Outcomes, func(o Outcome) bool { return o.ID == id })
	if i < 0 {
		return Outcome{}, false
	}
	return r.Outcomes[i], true
}

// checkIdle returns an error unless a deployment that was planned at seq may begin.
func (r Record) checkIdle(seq uint64) error {
	switch {
	case r.Trial.ID != 0:
		return fmt.Errorf("another deployment, of %v, is in progress: try again when onelease status shows that it has ended, or end it with onelease apply --rollback", r.Trial.Revision)
	case r.Seq != seq:
		return fmt.Errorf("another deployment has run meanwhile, and %v is in force: try again", r.Confirmed)
	}
	return nil
}

// A goal is what one machine has to serve.
type goal struct {
	Revision
	trial uint64 // 0 for the confirmed revision
	terms Terms
}
