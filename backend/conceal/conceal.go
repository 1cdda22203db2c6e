// Package conceal keeps an HTTP exchange from revealing the machine. It removes the headers that a visitor could
// forge, turns dates into durations, and encrypts entity tags. backend.HTTP applies it to every request, so it also
// covers the proxy:
//
//	e := conceal.Exchange{Site: conceal.NewSite(handler, tagKey)}
//	if status := e.FilterRequest(r); status != 0 {
//		// refuse the request
//	}
//	e.FilterResponse(w.Header())
//
// It reads no body, and does not adapt a web application to I2P. Package proxy does the latter.
//
// This package is unsupported: any release may change, move or delete it.
package conceal

import (
	"context"
	"net/http"
	"sync/atomic"
)

// Options exempt a handler from some filters.
type Options struct {
	// FileDates passes Last-Modified, entity tags and the conditions on both.
	FileDates bool
	// NoDefaultMux means that the handler never calls http.DefaultServeMux.
	NoDefaultMux bool
}

// A Handler has Options. They are lost if another handler wraps it.
type Handler interface {
	http.Handler
	ConcealOptions() Options
}

// A Site has what all exchanges of one handler share.
type Site struct {
	handler http.Handler
	options Options
	tags    *tagCipher
}

// NewSite returns the filters for h. They use a random key for tags until tagKey returns one.
func NewSite(h http.Handler, tagKey func() []byte) *Site {
	s := &Site{handler: h, tags: newTagCipher(tagKey)}
	if h, ok := h.(Handler); ok {
		s.options = h.ConcealOptions()
	}
	return s
}

// An Exchange filters one request and its response.
type Exchange struct {
	Site *Site

	context     exchangeContext
	fileDates   atomic.Bool // see PassFileDates
	fromInproxy bool
	conditions  http.Header // as the visitor has sent them
	date        string      // the response's Date header
	tag         [1]string   // holds the value of the response's ETag, to save an allocation
	trailers    []string    // the names that the response has announced
}

func (e *Exchange) passesFileDates() bool { return e.Site.options.FileDates || e.fileDates.Load() }

// FromInproxy reports whether the request had a header of an inproxy, which is a gateway from the web to I2P.
func (e *Exchange) FromInproxy() bool { return e.fromInproxy }

type exchangeKey struct{}

// Attach returns a context in which FromContext finds e. It is called at most once, and allocates nothing.
func (e *Exchange) Attach(parent context.Context) context.Context {
	e.context = exchangeContext{parent, e}
	return &e.context
}

type exchangeContext struct {
	context.Context
	exchange *Exchange
}

func (c *exchangeContext) Value(key any) any {
	if key == (exchangeKey{}) {
		return c.exchange
	}
	return c.Context.Value(key)
}

// FromContext returns the Exchange of a request, or nil if backend.HTTP does not serve it.
func FromContext(ctx context.Context) *Exchange {
	e, _ := ctx.Value(exchangeKey{}).(*Exchange)
	return e
}
