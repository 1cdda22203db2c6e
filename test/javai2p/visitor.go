package javai2p

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
)

// VisitorOptions configures a Visitor's session. The zero value resembles Java I2P's HTTP proxy.
type VisitorOptions struct {
	// Published publishes the session's LeaseSet in the netDB, as for a SAM client. The Visitor
	// then also echoes incoming streams.
	Published bool
	// Hops is the tunnel length; 0 means 1.
	Hops int
	// LookupTimeout is 10 s by default, as in the client library. The HTTP proxy allows 20 s.
	LookupTimeout time.Duration
}

// A Visitor opens streams with Java I2P's streaming library, in a separate process. A stream's
// first packet carries the data of the first write.
type Visitor struct {
	*i2pd.Process
	host              Host
	out               string
	addr, destination string
}

// OutputPath returns the file in which the Visitor reports why streams have failed.
func (v *Visitor) OutputPath() string { return v.out }

// Destination returns the Visitor's Destination in base64.
func (v *Visitor) Destination() string { return v.destination }

// OpenVisitor starts a Visitor with a session on this router. It is killed when the test ends.
func (r *Router) OpenVisitor(tb testing.TB, o VisitorOptions) *Visitor {
	tb.Helper()
	dir := tb.TempDir()
	out := filepath.Join(dir, "visitor.out")
	v := &Visitor{Process: i2pd.NewProcess("visitor of "+r.String(), out), host: r.host, out: out}
	lookupTimeout := fmt.Sprint("-DlookupTimeout=", cmp.Or(o.LookupTimeout, 10*time.Second).Milliseconds())
	cmd := r.java.command([]string{"-Di2p.dir.base=" + dir, "-Di2p.dir.config=" + dir, lookupTimeout}, "Visitor",
		r.i2cp.Addr().String(), fmt.Sprint(r.i2cp.Port()),
		fmt.Sprint("inbound.length=", max(1, o.Hops)), fmt.Sprint("outbound.length=", max(1, o.Hops)),
		"inbound.quantity=2", "outbound.quantity=2",
		"i2cp.leaseSetEncType=4", "i2cp.destination.sigType=EdDSA_SHA512_Ed25519",
		fmt.Sprintf("i2cp.dontPublishLeaseSet=%t", !o.Published),
		"i2p.streaming.connectDelay=1000",
	)
	cmd.Dir = dir
	if err := r.host.Do(func() error { return v.Launch(cmd) }); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := v.Crash(); err != nil {
			tb.Errorf("%s exited unexpectedly: %v", v, err)
		}
		v.Kill()
		if tb.Failed() {
			tb.Logf("%s, last output:\n%s", v, strings.Join(v.LastWords(20), "\n"))
		}
	})
	ctx, cancel := context.WithTimeout(tb.Context(), defaultReadyTimeout)
	defer cancel()
	if err := v.Await(ctx, "open its session", func() error { return v.readAddr(out) }); err != nil {
		tb.Fatal(err)
	}
	return v
}

// errNotYet is returned by a poll when nothing is wrong, but the process needs more time.
var errNotYet = errors.New("not yet")

// readAddr parses the Visitor's Destination and port from its output file.
func (v *Visitor) readAddr(out string) error {
	output, err := os.ReadFile(out)
	if err != nil {
		return err
	}
	for line := range bytes.Lines(output) {
		if destination, ok := strings.CutPrefix(string(line), "destination "); ok {
			v.destination = strings.TrimSpace(destination)
		}
		if port, ok := strings.CutPrefix(string(line), "port "); ok && strings.HasSuffix(port, "\n") {
			v.addr = "127.0.0.1:" + strings.TrimSpace(port)
			return nil
		}
	}
	return errNotYet
}

// Dial opens a stream to a b32 address or a base64 Destination. A port suffix is ignored. A b33 address
// may be followed by a space and a client key. Dial returns before the peer has responded, and a later failure closes the connection.
func (v *Visitor) Dial(ctx context.Context, dest string) (net.Conn, error) {
	conn, err := dial(ctx, v.host, v.addr)
	if err != nil {
		return nil, err
	}
	dest, _, _ = strings.Cut(dest, ":")
	if _, err := fmt.Fprintln(conn, dest); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// HTTPClient returns a client for sites by their b32 address, with one connection for each
// request.
func (v *Visitor) HTTPClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return v.Dial(ctx, addr) },
	}}
}
