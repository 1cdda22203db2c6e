package doctor

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/operator/samvisit"
)

const visitedAddress = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaq.b32.i2p"

func endsAt(step string, err error, status int) samvisit.Result {
	return samvisit.Result{Steps: []samvisit.Step{{Name: samvisit.Hello}, {Name: step, Took: 1500 * time.Millisecond}}, Err: err, Status: status}
}

// withSAM adds a site that works for its own routers, and a SAM port through which a visit has that outcome.
func withSAM(site visit.Result, outcome samvisit.Result) func(*setup) {
	return func(s *setup) {
		site.Answers = []visit.Answer{{Answered: true, Status: 200}}
		visited(site)(s)
		s.cfg.SAM = []string{"127.0.0.1:17656"}
		s.cfg.fetchThroughSAM = func(context.Context, string, string, uint16) samvisit.Result { return outcome }
	}
}

func visitedThroughSAM(failedStep string, needsPort bool) func(*setup) {
	return withSAM(visit.Result{Address: visitedAddress, WantsPage: true, NeedsPort: needsPort}, endsAt(failedStep, io.EOF, 0))
}

func TestSAMVisitIsJudged(t *testing.T) {
	web := visit.Result{Address: visitedAddress, WantsPage: true}
	onPort := visit.Result{Address: visitedAddress, WantsPage: true, NeedsPort: true}
	other := visit.Result{Address: visitedAddress}
	for _, c := range []struct {
		site         visit.Result
		outcome      samvisit.Result
		state        State
		fault, found string
	}{
		{web, endsAt(samvisit.Page, nil, 200), OK, "", "status 200 (hello 0.0 s, page 1.5 s)"},
		{web, endsAt(samvisit.Page, nil, 403), Warn, "visit-refused", "status 403"},
		{web, endsAt(samvisit.Page, nil, 502), Fail, "visit-failed", "status 502"},
		{web, endsAt(samvisit.Hello, io.EOF, 0), Fail, "sam-unusable", "step hello failed"},
		{web, endsAt(samvisit.Lookup, io.EOF, 0), Fail, "sam-visit-failed", "step lookup failed: EOF (hello 0.0 s, lookup 1.5 s)"},
		{web, endsAt(samvisit.Page, io.EOF, 0), Fail, "sam-visit-failed", "step page failed"},
		{onPort, endsAt(samvisit.Reply, samvisit.ErrTimeout, 0), Fail, "sam-visit-failed", "step reply failed"},
		{other, endsAt(samvisit.Stream, io.EOF, 0), Fail, "sam-visit-failed", "step stream failed"},
		{other, endsAt(samvisit.Reply, samvisit.ErrTimeout, 0), Unknown, "", "need not answer"},
		{other, endsAt(samvisit.Page, io.EOF, 0), OK, "", "not with a web page"},
		{visit.Result{Address: "aaaa" + visitedAddress}, samvisit.Result{}, Unknown, "", "private sites"},
	} {
		results := inSetup(t, withSAM(c.site, c.outcome)).Results
		got := results[len(results)-1]
		if got.State != c.state || got.Fault != c.fault || !strings.Contains(got.Found, c.found) || got.On != "through 127.0.0.1:17656" {
			t.Errorf("result = %+v, want %s with the fault %q and %q", got, c.state, c.fault, c.found)
		}
	}
}
