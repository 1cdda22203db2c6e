package trial

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/retry"
)

// HomePort is the port that browsers connect to.
const HomePort = 80

// slowPage is the time from which a page counts as slow. One that is faster has a margin to the timeout.
const slowPage = healthcheck.RequestTimeout / 2

var (
	// ErrPages matches the refusal of a candidate for a page.
	ErrPages = errors.New("does not serve pages")
	// ErrUnknown is returned by Service.RequestPage if the result says nothing about visitors, as when an access
	// list may lack the site itself.
	ErrUnknown = errors.New("the page cannot be requested")
)

// A Standard is what the services achieved before a change. Their successors need be no better.
type Standard struct {
	// Works has an entry for each port that was measured. It is false if the page was slow, protected or missing.
	Works map[uint16]bool
	// Failed means that a page had no response in time, or a server error. Health is then no reason to refuse.
	Failed bool
}

// HasHome reports whether the home page has worked.
func (s Standard) HasHome() bool { return s.Works[HomePort] }

// Measure adds the pages of the given services to the Standard. They must be among t.Before.
func (t *Trial) Measure(ctx context.Context, services []Service) {
	for _, s := range services {
		for _, p := range s.Ports() {
			if p.HTTP {
				t.measure(ctx, s, p.Number)
			}
		}
	}
}

// measureDisplaced measures the home page if a new service on its port takes it from one on port 0.
func (t *Trial) measureDisplaced(ctx context.Context) {
	before, port := serviceOf(t.Before, HomePort)
	after, _ := serviceOf(t.After, HomePort)
	if _, measured := t.Standard.Works[HomePort]; !measured && port.HTTP && before != after {
		t.measure(ctx, before, port.Number)
	}
}

func (t *Trial) measure(ctx context.Context, s Service, port uint16) {
	if t.Lenient {
		return
	}
	began := time.Now()
	status, err := request(ctx, s, port)
	if err != nil && !errors.Is(err, ErrUnknown) {
		t.Standard.Failed = true
	}

	if home, _ := serviceOf(t.Before, HomePort); port == 0 && home == s {
		port = HomePort
	}
	if t.Standard.Works == nil {
		t.Standard.Works = map[uint16]bool{}
	}
	t.Standard.Works[port] = err == nil && isSuccess(status) && time.Since(began) < slowPage
}

func isSuccess(status int) bool { return status >= http.StatusOK && status < http.StatusBadRequest }

// request is like Service.RequestPage, but has a timeout, and returns an error for a server error.
func request(ctx context.Context, s Service, port uint16) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, healthcheck.RequestTimeout)
	defer cancel()
	status, err := s.RequestPage(ctx, port)
	return status, healthcheck.Failure(status, err)
}

// serviceOf returns the service that gets the streams to a port, and the port that it has opened for them.
func serviceOf(services []Service, number uint16) (Service, Port) {
	for _, wanted := range []uint16{number, 0} {
		for _, s := range services {
			for _, p := range s.Ports() {
				if p.Protocol == Streams && p.Number == wanted {
					return s, p
				}
			}
		}
	}
	return nil, Port{}
}

// awaitPages waits until the pages meet the Standard, for up to t.Patience.
func (t *Trial) awaitPages(ctx context.Context) error {
	const attempts = 5
	for began := time.Now(); ; {
		err := t.CheckPages(ctx)
		if exit := t.exited(); exit != nil {
			return exit
		}
		if err == nil || time.Since(began) >= t.Patience {
			return err
		}
		if !retry.Sleep(ctx, min(t.Patience/attempts, time.Second)) {
			return context.Cause(ctx)
		}
	}
}

// CheckPages returns an ErrPages for the first page that does not meet the Standard, or nil.
func (t *Trial) CheckPages(ctx context.Context) error {
	if t.Lenient {
		return nil
	}

	type page struct {
		Service
		port uint16
	}
	var passed []page
	for _, number := range slices.Sorted(maps.Keys(t.Standard.Works)) {
		if !t.Standard.Works[number] {
			continue
		}
		s, port := serviceOf(t.After, number)
		if err := t.checkWorks(ctx, s, port, number); err != nil {
			return t.refuse(s, number, err)
		}
		passed = append(passed, page{s, port.Number})
	}

	for _, c := range t.Candidates {
		for _, p := range c.Ports() {
			isDue := c.MustServePages || (c.IsNewProcess && !t.Standard.Failed)
			if !isDue || !p.HTTP || slices.Contains(passed, page{c.Service, p.Number}) {
				continue
			}
			if _, err := request(ctx, c.Service, p.Number); err != nil && !errors.Is(err, ErrUnknown) {
				return t.refuse(c.Service, p.Number, err)
			}
		}
	}
	return nil
}

// checkWorks returns an error unless s, which may be nil, serves the page that has worked on a port.
func (t *Trial) checkWorks(ctx context.Context, s Service, port Port, number uint16) error {
	wasRemoved := s == nil || (number != HomePort && port.Number != number)
	switch {
	case s == nil && number == HomePort && t.KeepsHome:
		return errors.New("no service has this port")
	case wasRemoved:
		return nil
	}

	status, err := request(ctx, s, port.Number)
	switch {
	case errors.Is(err, ErrUnknown):
		return nil
	case err != nil:
		return err
	case status == 0:
		return errors.New("GET /: the response is not HTTP")
	case isSuccess(status), status == http.StatusUnauthorized: // a login is a protection, not an error
		return nil
	}
	return fmt.Errorf("GET /: status %d", status)
}

func (t *Trial) refuse(s Service, port uint16, reason error) error {
	err := fmt.Errorf("new version %w: port %d: %w", ErrPages, port, reason)
	if i := slices.IndexFunc(t.Candidates, func(c Candidate) bool { return c.Service == s }); i >= 0 {
		return t.Candidates[i].wrap(err)
	}
	return err
}
