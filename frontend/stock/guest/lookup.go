package guest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
)

// lookupTimeout is how long a router may take to resolve a name. i2pd times out after 12 s.
const lookupTimeout = 20 * time.Second

// maxName is the longest name that can be looked up, in bytes.
const maxName = 255

// A Found is the result of a lookup by a router.
type Found struct {
	Destination i2p.Destination
	// Options are the options of the Destination's LeaseSet. They are nil if they were not
	// requested, or if the router does not report them.
	Options i2p.Mapping
}

// lookup resolves a name for the backend. It connects to the router separately, since the
// guest's frontend may have no session.
func (b *backendConn) lookup(st stream) error {
	name, options, err := readName(st)
	if err != nil {
		return err
	}
	cfg, err := b.server.cfg.Frontend()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(b.server.ctx, lookupTimeout)
	defer cancel()
	st.SetDeadline(time.Now().Add(lookupTimeout + handshakeTimeout))
	r := cfg.Router
	var found Found
	err = i2cp.Visit(ctx, i2cp.Config{
		Addr:     r.Addr,
		Dial:     r.Dial,
		TLS:      r.TLS,
		User:     r.User,
		Password: r.Password,
		Logger:   b.server.log,
	},
		func(ctx context.Context, c *i2cp.Client) (err error) {
			if options {
				found.Destination, found.Options, err = c.LookupOptions(ctx, name)
			} else {
				found.Destination, err = c.LookupName(ctx, name)
			}
			return err
		})
	if errors.Is(err, i2cp.ErrNotFound) {
		return refuse(resultUnknown, "the router does not know the name")
	}
	text, err := appendFound(nil, found, err)
	if err != nil {
		return err
	}
	return b.acceptStream(st, text)
}

// The states of a lookup's result.
const (
	foundDestination = iota // without options
	foundOptions
	foundNoLeaseSet // the Destination may be missing
)

// appendFound appends a lookup's result to b: a state byte, the Destination, and the options as a
// Mapping. The last two may be missing. It returns err unless that is i2cp.ErrNoLeaseSet.
func appendFound(b []byte, f Found, err error) ([]byte, error) {
	switch {
	case errors.Is(err, i2cp.ErrNoLeaseSet):
		b = append(b, foundNoLeaseSet)
		if f.Destination.IsZero() {
			return b, nil
		}
	case err != nil:
		return nil, err
	case f.Options == nil:
		b = append(b, foundDestination)
	default:
		b = append(b, foundOptions)
	}
	b = append(b, f.Destination.Bytes()...)
	if b[0] == foundOptions {
		if b, err = f.Options.AppendTo(b); err != nil {
			return nil, err
		}
	}
	if len(b) > maxText {
		return nil, fmt.Errorf("lookup result of %d bytes is too large for a reply", len(b))
	}
	return b, nil
}

// parseFound parses the output of appendFound. The error may be i2cp.ErrNoLeaseSet.
func parseFound(b []byte) (f Found, err error) {
	if len(b) == 0 || b[0] > foundNoLeaseSet {
		return f, errReply
	}
	state, b := b[0], b[1:]
	if state == foundNoLeaseSet {
		err = i2cp.ErrNoLeaseSet
	}
	if state == foundNoLeaseSet && len(b) == 0 {
		return f, err
	}
	dest, n, parseErr := i2p.ParseDestination(b)
	if parseErr == nil && state == foundOptions {
		var size int
		f.Options, size, parseErr = i2p.ParseMapping(b[n:])
		n += size
	}
	if parseErr != nil || n != len(b) {
		return Found{}, errReply
	}
	f.Destination = dest
	return f, err
}

// readName reads a lookup request: one byte that is nonzero if options are wanted, a length byte,
// and the name.
func readName(r io.Reader) (name string, options bool, err error) {
	var b [2 + maxName]byte
	if _, err := io.ReadFull(r, b[:2]); err != nil {
		return "", false, err
	}
	text := b[2 : 2+int(b[1])]
	_, err = io.ReadFull(r, text)
	return string(text), b[0] != 0, err
}

// appendName appends a name of at most maxName bytes, in the format of readName.
func appendName(b []byte, name string, options bool) []byte {
	b = append(b, 0, byte(len(name)))
	if options {
		b[len(b)-2] = 1
	}
	return append(b, name...)
}

// Lookup resolves a b32 address or a host name through the frontend's router, and returns the
// options of its LeaseSet if requested. It fails with i2cp.ErrNotFound if the router does not know
// the name, and with i2cp.ErrNoLeaseSet as i2cp.Client.LookupOptions does. It fails immediately if
// there is no connection.
func (c *Client) Lookup(ctx context.Context, name string, options bool) (Found, error) {
	session, _, reason := c.state()
	if session == nil {
		return Found{}, fmt.Errorf("frontend %s: %w", c.cfg.Name, reason)
	}
	if len(name) > maxName {
		return Found{}, fmt.Errorf("name of %d bytes: %w: the maximum length is %d", len(name), i2cp.ErrNotFound, maxName)
	}
	st, text, err := c.request(ctx, session, header{kind: kindLookup}, appendName(nil, name, options), lookupTimeout+handshakeTimeout)
	if errors.Is(err, ErrUnknown) {
		return Found{}, fmt.Errorf("frontend %s: %w", c.cfg.Name, i2cp.ErrNotFound)
	}
	if err != nil {
		return Found{}, err
	}
	st.Close()
	found, err := parseFound(text)
	if err != nil {
		err = fmt.Errorf("frontend %s: %w", c.cfg.Name, err)
	}
	return found, err
}
