// Package samvisit fetches a site through the SAM port of a stock router. The router and the library sam3
// do all of a visitor's work, so a visit also shows faults that Onelease's own visitors share with the site.
//
//	result := samvisit.Fetch(ctx, "127.0.0.1:7656", address, 0)
//
// Nothing is stored or logged. The doctor's DESIGN.md lists the limits of sam3.
//
// This package is unsupported: any release may change, move or delete it.
package samvisit

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/eyedeekay/sam3"
	"github.com/eyedeekay/sam3/i2pkeys"

	"github.com/onelease/onelease/machine/visit"
)

// ErrTimeout means that a step did not finish in time.
var ErrTimeout = errors.New("no answer in time")

// The steps of a visit, in their order.
const (
	Hello   = "hello"   // the SAM port answers, and generates keys
	Tunnels = "tunnels" // the router builds the visitor's tunnels
	Lookup  = "lookup"  // it finds the site's Destination, in the netDB or its own cache
	Stream  = "stream"  // it opens a stream; i2pd does not wait for the site to accept that
	Reply   = "reply"   // the first byte arrives
	Page    = "page"    // the rest of the response arrives
)

const (
	helloTimeout   = 10 * time.Second
	tunnelsTimeout = 2 * time.Minute
	// networkTimeout exceeds the minute after which Java I2P gives up a stream, so that its reason is shown.
	networkTimeout = 70 * time.Second
	// closeDelay is the time between closing the stream and closing the session. i2pd 2.45 to 2.59 often crashes
	// if both close together.
	closeDelay = 3 * time.Second
)

// sessionOptions choose the encryption that sites offer, since the default of older routers is ElGamal.
// The tunnels have the router's default length.
var sessionOptions = []string{"i2cp.leaseSetEncType=4", "inbound.quantity=2", "outbound.quantity=2"}

// A Step is a part of a visit, and its duration.
type Step struct {
	Name string
	Took time.Duration
}

// A Result is the outcome of a visit.
type Result struct {
	// Steps are those that were begun. If Err is set, the last one has failed.
	Steps []Step
	Err   error
	// Status is that of a whole HTTP response, or 0.
	Status int
}

// Fetch requests "/" from a b32 address, with new keys. samAddr is the host:port of the SAM port.
// i2pd ignores port, and connects to port 0.
func Fetch(ctx context.Context, samAddr, address string, port uint16) (result Result) {
	sessionCtx, closeSession := context.WithCancel(context.WithoutCancel(ctx))
	defer closeSession()
	ctx, closeStream := context.WithCancel(ctx)
	v := &visitor{sessionCtx: sessionCtx, streamCtx: ctx, samAddr: samAddr, address: address, port: port}
	defer func() {
		closeStream()
		if v.hasStream.Load() {
			time.Sleep(closeDelay)
		}
	}()

	for _, step := range []struct {
		name    string
		timeout time.Duration
		do      func() error
	}{
		{Hello, helloTimeout, v.hello},
		{Tunnels, tunnelsTimeout, v.openSession},
		{Lookup, networkTimeout, v.lookup},
		{Stream, networkTimeout, v.dial},
		{Reply, networkTimeout, v.request},
		{Page, networkTimeout, v.readPage},
	} {
		start := time.Now()
		result.Err = await(ctx, step.timeout, step.do)
		result.Steps = append(result.Steps, Step{step.name, time.Since(start)})
		if result.Err != nil {
			return result
		}
	}
	result.Status = v.status
	return result
}

// await calls do in a goroutine, because sam3 has no timeouts, and panics at some unexpected replies.
func await(ctx context.Context, timeout time.Duration, do func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		defer func() {
			if recover() != nil {
				done <- errors.New("the router closed the connection, or sent an incomplete reply")
			}
		}()
		done <- printable(do())
	}()

	select {
	case err := <-done:
		if err == nil || ctx.Err() == nil { // otherwise the error comes from closing the connections
			return err
		}
	case <-ctx.Done():
	}
	return ErrTimeout
}

// keyPattern matches keys and Destinations in base64.
var keyPattern = regexp.MustCompile(`[\w~=-]{60,}`)

// printable removes keys and control characters from an error, in which sam3 may quote a whole reply.
func printable(err error) error {
	if err == nil {
		return nil
	}
	text := strings.TrimSpace(keyPattern.ReplaceAllString(err.Error(), "..."))
	return fmt.Errorf("%.200q", text)
}

// A visitor holds the results of the steps. Its two connections close when their contexts are canceled.
type visitor struct {
	sessionCtx, streamCtx context.Context
	samAddr, address      string
	port                  uint16
	hasStream             atomic.Bool // an abandoned step may still set it

	bridge   *sam3.SAM
	keys     i2pkeys.I2PKeys
	session  *sam3.StreamSession
	site     i2pkeys.I2PAddr
	stream   net.Conn
	response *bufio.Reader
	status   int
}

func (v *visitor) hello() (err error) {
	v.bridge, err = sam3.NewSAM(v.samAddr)
	if err != nil {
		return err
	}
	context.AfterFunc(v.sessionCtx, func() { v.bridge.Close() })

	// sam3 would open streams at 127.0.0.1:7656, whatever address it was given. It joins these with a colon.
	config := &v.bridge.Config.I2PConfig
	colon := strings.LastIndex(v.samAddr, ":")
	config.SamHost, config.SamPort = v.samAddr[:colon], v.samAddr[colon+1:]

	v.keys, err = v.bridge.NewKeys(sam3.Sig_EdDSA_SHA512_Ed25519)
	return err
}

func (v *visitor) openSession() (err error) {
	v.session, err = v.bridge.NewStreamSessionWithSignatureAndPorts(rand.Text(), "0", strconv.Itoa(int(v.port)), v.keys, sessionOptions, sam3.Sig_NONE)
	return err
}

// lookup asks on the session's connection. On another, i2pd would use the tunnels that its clients share.
func (v *visitor) lookup() (err error) {
	v.site, err = v.bridge.Lookup(v.address)
	return err
}

func (v *visitor) dial() error {
	stream, err := v.session.DialI2P(v.site)
	if err != nil {
		return err
	}
	v.hasStream.Store(true)
	context.AfterFunc(v.streamCtx, func() { stream.Close() })
	v.stream = stream
	v.response = bufio.NewReader(stream)
	return nil
}

func (v *visitor) request() error {
	if err := visit.RequestPage(v.stream, v.address); err != nil {
		return err
	}
	if _, err := v.response.Peek(1); err != nil {
		return fmt.Errorf("the stream closed without data: %w", err)
	}
	return nil
}

func (v *visitor) readPage() (err error) {
	v.status, err = visit.ReadPage(v.response)
	return err
}
