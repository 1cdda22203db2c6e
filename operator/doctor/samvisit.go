package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/operator/samvisit"
)

// visitThroughSAM fetches the sites through the SAM port of a stock router, concurrently.
func (r *run) visitThroughSAM(ctx context.Context, samAddr string, sites []visit.Result) []Result {
	if len(sites) == 0 {
		return unknown(checkVisit, "through "+samAddr, "the running process has named no site")
	}
	results := make([][]Result, len(sites))
	var visiting sync.WaitGroup
	for i, site := range sites {
		subject := strings.TrimSpace(site.Site + " through " + samAddr)
		_, err := i2p.ParseBase32(site.Address)
		switch {
		case err != nil:
			results[i] = unknown(checkVisit, subject, "private sites are not visited through SAM")
		default:
			visiting.Go(func() {
				results[i] = judgeSAMVisit(subject, site, r.cfg.fetchThroughSAM(ctx, samAddr, site.Address, site.Port))
			})
		}
	}
	visiting.Wait()
	return slices.Concat(results...)
}

func judgeSAMVisit(subject string, site visit.Result, v samvisit.Result) []Result {
	var times []string
	for _, step := range v.Steps {
		times = append(times, fmt.Sprintf("%s %.1f s", step.Name, step.Took.Seconds()))
	}
	steps := " (" + strings.Join(times, ", ") + ")"
	last := v.Steps[len(v.Steps)-1].Name
	answer := fmt.Sprint("answered with status ", v.Status, steps)
	failure := fmt.Sprintf("step %s failed: %v%s", last, v.Err, steps)
	wasClosed := last == samvisit.Reply && !errors.Is(v.Err, samvisit.ErrTimeout)

	switch {
	case v.Status >= http.StatusInternalServerError:
		return faultResult("visit-failed", subject, answer)
	case v.Status >= http.StatusBadRequest:
		return faultResult("visit-refused", subject, answer)
	case v.Err == nil:
		return passed(checkVisit, subject, answer)
	case last == samvisit.Hello || last == samvisit.Tunnels:
		return faultResult("sam-unusable", subject, failure)
	case last == samvisit.Page && !site.WantsPage:
		return passed(checkVisit, subject, "answered, though not with a web page"+steps)
	case last == samvisit.Reply && !site.WantsPage:
		return unknown(checkVisit, subject, "its service need not answer a web request, and "+failure)
	case wasClosed && site.NeedsPort:
		return faultResult("sam-no-port", subject, failure)
	}
	return faultResult("sam-visit-failed", subject, failure)
}
