package i2cp

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A lookupResult is the result of a lookup.
type lookupResult struct {
	dest i2p.Destination
	err  error
}

// startLookup starts a lookup, and returns the request that the router received and a channel for
// the result.
func startLookup(end *routerEnd, lookup func() (i2p.Destination, error)) (HostLookup, <-chan lookupResult) {
	end.Helper()
	result := make(chan lookupResult, 1)
	go func() {
		dest, err := lookup()
		result <- lookupResult{dest, err}
	}()
	m, err := ParseHostLookup(end.expect(TypeHostLookup))
	if err != nil || m.Session != testSession {
		end.Fatalf("HostLookup = %+v, %v; want one for the test session", m, err)
	}
	return m, result
}

func TestLookups(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end, dest := r.establish(), testKeys.Destination
		m1, hash := startLookup(end, func() (i2p.Destination, error) { return r.LookupHash(r.Context(), dest.Hash()) })
		m2, name := startLookup(end, func() (i2p.Destination, error) { return r.LookupName(r.Context(), "a.i2p") })
		m3, b32 := startLookup(end, func() (i2p.Destination, error) { return r.LookupName(r.Context(), dest.Base32()) })
		if m1.Kind != LookupByHash || m1.Hash != dest.Hash() || m1.Timeout != lookupTimeout {
			r.Errorf("request for a hash = %+v, want LookupByHash with the hash and the default timeout", m1)
		}
		if m2.Kind != LookupByName || m2.Name != "a.i2p" {
			r.Errorf("request for a name = %+v, want LookupByName for a.i2p", m2)
		}
		if m3.Kind != LookupByHash || m3.Hash != dest.Hash() {
			r.Errorf("request for a b32 address = %+v, want LookupByHash with its hash", m3)
		}
		end.send(HostReply{testSession, m3.Request, HostFound, dest, nil}) // reply out of order
		end.send(HostReply{testSession, m2.Request, HostFailure, i2p.Destination{}, nil})
		end.send(HostReply{testSession, m1.Request, HostFound, dest, nil})
		for i, result := range []<-chan lookupResult{hash, b32} {
			if got := <-result; got.err != nil || got.dest != dest {
				r.Errorf("lookup %d = %+v, want the Destination", i, got)
			}
		}
		if got := <-name; !errors.Is(got.err, ErrNotFound) {
			r.Errorf("lookup of an unknown name = %v, want ErrNotFound", got.err)
		}
	})
}

func TestLookupOfAnotherHash(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end := r.establish()
		m, result := startLookup(end, func() (i2p.Destination, error) { return r.LookupHash(r.Context(), i2p.Hash{1}) })
		end.send(HostReply{testSession, m.Request, HostFound, testKeys.Destination, nil})
		if got := <-result; !errors.Is(got.err, ErrNotFound) || !got.dest.IsZero() {
			r.Errorf("lookup answered with another Destination = %+v, want ErrNotFound", got)
		}
	})
}

func TestLookupEnds(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		if _, err := r.LookupName(r.Context(), "a.i2p"); !errors.Is(err, ErrNoSession) {
			r.Errorf("lookup without a session = %v, want ErrNoSession", err)
		}
		end := r.establish()
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		m, result := startLookup(end, func() (i2p.Destination, error) { return r.LookupHash(ctx, i2p.Hash{}) })
		if m.Timeout != time.Second {
			r.Errorf("request timeout = %v, want 1s", m.Timeout)
		}
		if got := <-result; !errors.Is(got.err, context.DeadlineExceeded) {
			r.Errorf("unanswered lookup = %v, want context.DeadlineExceeded", got.err)
		}
		_, result = startLookup(end, func() (i2p.Destination, error) { return r.LookupName(r.Context(), "a.i2p") })
		end.conn.Close()
		if got := <-result; !errors.Is(got.err, ErrNoSession) {
			r.Errorf("lookup when the session closes = %v, want ErrNoSession", got.err)
		}
		next[down](r)
	})
}

// TestLookupsAreBounded checks that the number of unanswered lookups is limited, and that they are
// removed when they time out.
func TestLookupsAreBounded(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end := r.establish()
		go end.answer()
		for range maxLookups {
			go r.LookupHash(r.Context(), i2p.Hash{})
		}
		synctest.Wait()
		if _, err := r.LookupHash(r.Context(), i2p.Hash{}); !errors.Is(err, ErrQueueFull) {
			r.Errorf("lookup beyond maxLookups = %v, want ErrQueueFull", err)
		}
		time.Sleep(lookupTimeout)
		synctest.Wait()
		if n := len(r.current.Load().lookups.waiting); n != 0 {
			r.Errorf("%d lookups are pending after the timeout, want 0", n)
		}
	})
}

// TestLookupOptions covers the ways in which routers answer a lookup with options.
func TestLookupOptions(t *testing.T) {
	dest, service := testKeys.Destination, i2p.Mapping{"_smtp._tcp": "1 86400 0 0 25 a.b32.i2p"}
	for name, c := range map[string]struct {
		answer  HostReply
		then    *HostReply // reply to the follow-up lookup without options, if one is expected
		dest    i2p.Destination
		options i2p.Mapping
		err     error
	}{
		"found":         {HostReply{Result: HostFound, Destination: dest, Options: service}, nil, dest, service, nil},
		"no options":    {HostReply{Result: HostFound, Destination: dest, Options: i2p.Mapping{}}, nil, dest, i2p.Mapping{}, nil},
		"no LeaseSet":   {HostReply{Result: HostNoLeaseSet, Destination: dest}, nil, dest, nil, ErrNoLeaseSet},
		"neither":       {HostReply{Result: HostNoLeaseSet}, nil, i2p.Destination{}, nil, ErrNoLeaseSet},
		"i2pd fallback": {HostReply{Result: HostFailure}, &HostReply{Result: HostFound, Destination: dest}, dest, nil, nil},
		"old Java":      {HostReply{Result: HostUnsupported}, &HostReply{Result: HostFound, Destination: dest}, dest, nil, nil},
		"unknown name":  {HostReply{Result: HostFailure}, &HostReply{Result: HostFailure}, i2p.Destination{}, nil, ErrNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, nil, func(r *rig) {
				end := r.establish()
				var options i2p.Mapping
				m, result := startLookup(end, func() (d i2p.Destination, err error) {
					d, options, err = r.LookupOptions(r.Context(), "a.i2p")
					return d, err
				})
				if m.Kind != LookupOptionsByName || m.Name != "a.i2p" {
					t.Errorf("request = %+v, want LookupOptionsByName for a.i2p", m)
				}
				c.answer.Session, c.answer.Request = testSession, m.Request
				end.send(c.answer)
				if c.then != nil {
					plain, err := ParseHostLookup(end.expect(TypeHostLookup))
					if err != nil || plain.Kind != LookupByName {
						t.Fatalf("follow-up request = %+v, %v; want LookupByName", plain, err)
					}
					c.then.Session, c.then.Request = testSession, plain.Request
					end.send(*c.then)
				}
				got := <-result
				if got.dest != c.dest || !errors.Is(got.err, c.err) || len(options) != len(c.options) || (options == nil) != (c.options == nil) {
					t.Errorf("LookupOptions = %v, %v, %v; want %v, %v, %v", got.dest, options, got.err, c.dest, c.options, c.err)
				}
			})
		})
	}
}
