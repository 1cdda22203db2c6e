package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/onelease/onelease/machine/visit"
)

// visits fetches the running sites through the network: first with their own routers, which name the sites, and
// then through each SAM port. The returned channel is closed after the first of these steps.
func (r *run) visits() <-chan struct{} {
	named := make(chan struct{})
	if r.cfg.Visit == nil {
		close(named)
		return named
	}
	var sites []visit.Result
	r.start(checkVisit, "", func(ctx context.Context) (results []Result) {
		defer close(named)
		var err error
		sites, err = r.cfg.Visit(ctx)
		if err != nil {
			return faultResult("visit-impossible", "", err.Error())
		}
		for _, site := range sites {
			results = append(results, judgeVisit(site)...)
		}
		return results
	})
	for _, addr := range r.cfg.SAM {
		r.start(checkVisit, "through "+addr, func(ctx context.Context) []Result { return r.visitThroughSAM(ctx, addr, sites) }, named)
	}
	return named
}

// judgeVisit returns a Result for each lease.
func judgeVisit(site visit.Result) (results []Result) {
	switch {
	case site.NotFound:
		return faultResult("visit-failed", site.Site, "the netDB returns no LeaseSet")
	case site.Error != "":
		return faultResult("visit-impossible", site.Site, site.Error)
	case !slices.ContainsFunc(site.Answers, func(a visit.Answer) bool { return a.Answered }):
		return faultResult("visit-failed", site.Site, fmt.Sprintf("none of its %d leases answered", len(site.Answers)))
	}

	for i, a := range site.Answers {
		lease := fmt.Sprintf("lease %d of %d (%s)", i+1, len(site.Answers), cmp.Or(a.Router, "no router lists it now"))
		fault, outcome := judgeAnswer(a, site.WantsPage)
		if fault == "" {
			results = append(results, passed(checkVisit, site.Site, lease+" "+outcome)...)
		} else {
			results = append(results, faultResult(fault, site.Site, lease+" "+outcome)...)
		}
	}
	return results
}

func judgeAnswer(a visit.Answer, wantsPage bool) (fault, outcome string) {
	answered := fmt.Sprintf("answered in %.1f s", a.Took.Seconds())
	withStatus := fmt.Sprintf("%s with status %d", answered, a.Status)
	switch {
	case !a.Answered:
		return "lease-silent", "did not answer"
	case a.Refused:
		return "visit-refused", answered + ", and refused the stream"
	case a.Status >= http.StatusInternalServerError:
		return "visit-failed", withStatus
	case a.Status >= http.StatusBadRequest:
		return "visit-refused", withStatus
	case a.Status != 0:
		return "", withStatus
	case wantsPage:
		return "visit-failed", answered + ", but sent no whole page"
	}
	return "", answered + ", and accepted the stream"
}
