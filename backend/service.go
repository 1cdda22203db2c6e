package backend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p"
)

// A Service is an application: the part that is added to the framework.
type Service interface {
	// Serve works until ctx ends, and then returns; its error is ignored then. If it
	// returns earlier the Host ends too, without an error if it returned nil. Ports
	// and connections that it opened through node are closed after it.
	Serve(ctx context.Context, node Node) error
}

// A Node gives a Service one Destination to listen, dial and send with. *Host is one; a
// plugin gets another that reaches the Host of another process.
type Node interface {
	// Destination is the Destination that all frontends serve.
	Destination() i2p.Destination
	// Listen opens a port for streams; see Host.Listen.
	Listen(port uint16) (net.Listener, error)
	// DialContext begins a stream to "name:port"; see Host.DialContext.
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
	// ListenPacket opens a port for datagrams of one kind; see Host.ListenPacket.
	ListenPacket(kind Kind, port uint16) (net.PacketConn, error)
	// Lookup resolves a b32 address or a host name; see Host.Lookup.
	Lookup(ctx context.Context, name string) (i2p.Destination, error)
	// Logger is for the service's own log.
	Logger() *slog.Logger
}

// A ServiceFunc is a function that is a Service.
type ServiceFunc func(ctx context.Context, node Node) error

// Serve calls f.
func (f ServiceFunc) Serve(ctx context.Context, node Node) error { return f(ctx, node) }

// flushTime is how long streams that a service has closed may take to end, if its Ending
// leaves no more time. A response of some 100 KB may wait in a stream's buffer when its
// handler is done.
const flushTime = 5 * time.Second

// Run runs host and, once it knows its Destination, service, until ctx ends
// or either of them returns. It returns nil if ctx ended or the service was
// done, else the first error. Both have ended when it returns, the service
// first: its connections work until its Serve returns. Data that it has written to
// streams before it closed them has until the end of an Ending to arrive, or 5 s.
func Run(ctx context.Context, host *Host, service Service) error {
	hostCtx, stopHost := context.WithCancel(context.WithoutCancel(ctx))
	defer stopHost()
	serveCtx, stopService := context.WithCancelCause(ctx)
	defer stopService(nil)
	told := make(chan time.Time, 1)
	defer context.AfterFunc(ctx, func() { told <- time.Now() })()
	hostDone := make(chan error, 1)
	go func() {
		err := host.Run(hostCtx)
		stopService(err)
		hostDone <- err
	}()
	err := serve(serveCtx, host, service)
	ended := serveCtx.Err() != nil
	host.settle(flushLimit(ctx, told))
	stopHost()
	hostErr := <-hostDone
	if ended {
		err = nil // Serve was told to end
	}
	return errors.Join(err, hostErr)
}

// flushLimit returns how long streams may take to end after their service, whose ctx ended
// at the time that told has.
func flushLimit(ctx context.Context, told <-chan time.Time) time.Duration {
	var e *Ending
	if !errors.As(context.Cause(ctx), &e) {
		return flushTime
	}
	return max(flushTime, e.Limit-time.Since(<-told))
}

func serve(ctx context.Context, host *Host, service Service) error {
	if err := host.WaitReady(ctx); err != nil {
		return err
	}
	if err := service.Serve(ctx, host); err != nil {
		return fmt.Errorf("service: %w", err)
	}
	return nil
}

var (
	_ Service = ServiceFunc(nil)
	_ Node    = (*Host)(nil)
)

// Listener returns a Service that opens a port for streams and has serve accept them.
// The listener is closed when ctx ends, or serve has returned. It is no error if serve
// returns because Accept fails then.
func Listener(port uint16, serve func(ctx context.Context, ln net.Listener) error) Service {
	return ServiceFunc(func(ctx context.Context, node Node) error {
		ln, err := node.Listen(port)
		if err != nil {
			return err // it names the port
		}
		defer ln.Close()
		defer context.AfterFunc(ctx, func() { ln.Close() })()
		return unlessEnded(ctx, serve(ctx, ln))
	})
}

// Packets returns a Service that opens a port for datagrams of one kind and has serve
// read and answer them. The connection is closed when ctx ends, or serve has
// returned. It is no error if serve returns because ReadFrom fails then.
func Packets(kind Kind, port uint16, serve func(ctx context.Context, conn net.PacketConn) error) Service {
	return ServiceFunc(func(ctx context.Context, node Node) error {
		conn, err := node.ListenPacket(kind, port)
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		return unlessEnded(ctx, serve(ctx, conn))
	})
}

// unlessEnded drops the error of using a connection that was closed because ctx has ended.
func unlessEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Reset ends a stream at once, and its remote reads an error in place of io.EOF. A
// connection that cannot be reset is closed.
func Reset(conn net.Conn) {
	if r, ok := conn.(interface{ Reset() error }); ok {
		_ = r.Reset()
	}
	_ = conn.Close()
}

// Services returns a Service made of several that share a Destination. Each must open
// ports of its own.
//
// It ends when all have ended; with none at all it ends at once. An error of one ends
// all, and is returned: a Destination with half of its services would look as if it
// worked, and nobody would restart it.
func Services(services ...Service) Service {
	return ServiceFunc(func(ctx context.Context, node Node) error {
		group, ctx := errgroup.WithContext(ctx)
		for i, s := range services {
			group.Go(func() error {
				err := s.Serve(ctx, node)
				switch {
				case errors.Is(err, ErrPortInUse):
					return fmt.Errorf("%d of %d: %w: give each service a port of its own", i+1, len(services), err)
				case err != nil:
					return fmt.Errorf("%d of %d: %w", i+1, len(services), err)
				}
				return nil
			})
		}
		return group.Wait()
	})
}

// An Ending is the cause (context.Cause) with which the ctx of a Service ends if there is a
// limit for that: the drain limit of a plugin, or of "onelease backend".
type Ending struct {
	// Limit is the time from the end of ctx until open connections are cut.
	Limit time.Duration
}

// Error is for the log.
func (e *Ending) Error() string { return fmt.Sprintf("told to end within %v", e.Limit) }

// defaultEnding is the limit without an Ending.
const defaultEnding = 30 * time.Second

// TimeToEnd returns how long a Service may take to finish open connections once its ctx, or
// one made from it, has ended: the Limit of its Ending, or 30 s.
func TimeToEnd(ctx context.Context) time.Duration {
	var e *Ending
	if errors.As(context.Cause(ctx), &e) {
		return e.Limit
	}
	return defaultEnding
}

var _ error = (*Ending)(nil)

// Settings is a Service whose exported fields are its settings. For a plugin they are
// decoded from the TOML that its operator writes, so they have struct tags:
//
//	type Service struct {
//		Port   uint16           `toml:"port" comment:"I2P port; 0 is all"`
//		MaxAge backend.Duration `toml:"max-age" comment:"how long browsers keep a file"`
//	}
//
// A field at its zero value has its default, which Serve fills in by SetDefaults,
// on a copy. So a program sets only the fields that it needs, and the example with all
// settings that an operator sees is SetDefaults of a zero Service. Some fields have no
// default, since any would publish files or ports that nobody meant to publish. They are
// empty in the example, and their comments say that they must be set.
type Settings interface {
	Service
	// SetDefaults gives the fields that are zero their defaults.
	SetDefaults()
	// Check returns an error that names a setting that cannot work, and says what
	// to do. Serve begins with it; a program can call it earlier, before there is a
	// network. It looks at files, but opens no port.
	Check() error
}

// A Duration is a time.Duration that is written "1h30m" in settings.
type Duration time.Duration

// String is d with units, without those at its end that are zero: "5m", not "5m0s".
func (d Duration) String() string {
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText reads the format of time.ParseDuration, without negative durations.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	if err != nil || parsed < 0 {
		return fmt.Errorf("%.40q is not a duration: want a number with a unit, such as 30s, 5m or 1h30m", text)
	}
	*d = Duration(parsed)
	return nil
}

// Check returns an error for a negative Duration, and for one that was written as a number,
// which a decoder of TOML takes for nanoseconds.
func (d Duration) Check() error {
	if d < 0 || d > 0 && d < Duration(time.Millisecond) {
		return fmt.Errorf("invalid duration %v: want a string with a unit, such as \"30s\"", d)
	}
	return nil
}

// A Size is a number of bytes that is written "64KiB" or "10MB" in settings.
type Size int64

// sizeUnits are the units, the largest first. Their case does not matter when they are read.
var sizeUnits = []struct {
	name  string
	bytes Size
}{
	{"TiB", 1 << 40}, {"TB", 1e12}, {"GiB", 1 << 30}, {"GB", 1e9}, {"MiB", 1 << 20}, {"MB", 1e6},
	{"KiB", 1 << 10}, {"kB", 1e3}, {"B", 1}, {"", 1},
}

// String returns s in the largest unit that gives a whole number.
func (s Size) String() string {
	for _, u := range sizeUnits {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(int64(s/u.bytes), 10) + u.name
		}
	}
	return "0B"
}

// MarshalText implements encoding.TextMarshaler.
func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

var errSize = errors.New("want a whole number of bytes with or without a unit, such as 512, 64KiB or 10MB")

// UnmarshalText reads a whole number with a unit, or of bytes.
func (s *Size) UnmarshalText(text []byte) error {
	digits := strings.TrimRight(string(text), "bBkKmMgGtTiI ")
	unit := strings.TrimSpace(string(text)[len(digits):])
	n, err := strconv.ParseUint(digits, 10, 63)
	if err != nil {
		return fmt.Errorf("%.40q is no size: %w", text, errSize)
	}
	for _, u := range sizeUnits {
		if strings.EqualFold(unit, u.name) {
			if size := Size(n) * u.bytes; size/u.bytes == Size(n) {
				*s = size
				return nil
			}
			return fmt.Errorf("%.40q is too large a size: %w", text, errSize)
		}
	}
	return fmt.Errorf("%.40q is no size: %w", text, errSize)
}
