package delegate

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/internal/affinity"
	"github.com/onelease/onelease/internal/dialer"
	"github.com/onelease/onelease/internal/retry"
)

// Errors that callers can tell apart.
var (
	// ErrConfig says that a Config cannot work; the message names the field.
	ErrConfig = errors.New("delegate configuration")
	// ErrDenied says that the balancers do not let this backend sign; the message
	// says what to change. The Client goes on asking.
	ErrDenied = errors.New("the balancers refuse")
	// ErrReply says that a balancer's reply is invalid and was dropped.
	ErrReply = errors.New("bad reply of a balancer")
)

// Config is what a Client is made of. Name and Balancers must be set.
type Config struct {
	// Name is the backend's, as in its certificate: 1 to 64 of a-z, 0-9, ".", "_"
	// and "-".
	Name string
	// Balancers are the control addresses of balancers, in any order. They may redirect
	// to others, which are connected to in the same way.
	Balancers []string
	// Dial connects to a balancer in place of TCP to its address: in memory
	// within one process.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS secures the connection, with a client certificate. Without it the balancers
	// must be on the loopback or behind Dial.
	TLS *tls.Config
	// Destination is the one to sign for. If it is zero, the first reply decides.
	Destination i2p.Destination
	// HandOver asks for the Destination's own key in place of a permission. The operator
	// must have allowed that. It is for remotes that take no offline signatures, and for
	// datagrams of protocol 17, which have no place for them. An attacker who gets into
	// this process then has the Destination for good.
	HandOver bool
	// AcceptKeys takes that key if the policy hands keys over, and a permission otherwise.
	AcceptKeys bool
	// Logger is slog.Default() if nil.
	Logger *slog.Logger
}

// withDefaults checks c and returns it with defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if err := c.check(); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c, nil
}

func (c Config) check() error {
	switch {
	case !affinity.ValidName(c.Name):
		return fmt.Errorf("field Name is %.80q: want 1 to 64 of a-z, 0-9, \".\", \"_\" and \"-\", as in the backend's certificate", c.Name)
	case len(c.Balancers) == 0:
		return errors.New("field Balancers is empty: name one balancer at least")
	case c.TLS != nil && len(c.TLS.Certificates) == 0 && c.TLS.GetClientCertificate == nil:
		return errors.New("field TLS has no client certificate: balancers want one")
	}
	for _, addr := range c.Balancers {
		if !c.dialer().Reaches(addr) {
			return fmt.Errorf("field Balancers has %q, which is not on the loopback: set TLS", addr)
		}
	}
	return nil
}

// dialer is how balancers are reached.
func (c *Config) dialer() dialer.Dialer { return dialer.Dialer{Dial: c.Dial, TLS: c.TLS} }

const (
	// minRetry and maxRetry bound the wait before the next balancer is asked.
	minRetry = 100 * time.Millisecond
	maxRetry = 5 * time.Second
	// calmRetry is maxRetry while the current permission lasts for calmLife.
	calmRetry = time.Minute
	calmLife  = time.Hour
	// deniedRetry is the wait after a refusal, which takes a person to mend.
	deniedRetry = 30 * time.Second
)

// A Client gets permissions to sign for the Destination, and renews them. It implements
// backend.Credentials; its methods may be called by many goroutines.
type Client struct {
	cfg Config
	log *slog.Logger

	mu      sync.Mutex
	running bool
	origin  *datagram.Origin
	changed chan struct{} // closed, and replaced, when origin changes
	renewed uint64
	failed  error // why the last attempt failed; nil if it did not
}

// New returns a Client that does nothing until Run. An error is ErrConfig.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Client{cfg: cfg, log: cfg.Logger.With("part", "delegate"), changed: make(chan struct{})}, nil
}

// Run gets a permission and renews it at half of its life, until ctx ends, which
// is no error. It can be called once.
func (c *Client) Run(ctx context.Context) error {
	c.mu.Lock()
	again := c.running
	c.running = true
	c.mu.Unlock()
	if again {
		return errors.New("delegate: Run was called before: make a new Client")
	}
	for ctx.Err() == nil {
		origin := c.obtain(ctx)
		if origin == nil {
			return nil
		}
		c.use(origin)
		if origin.Offline == nil { // handed over, for good
			<-ctx.Done()
			return nil
		}
		retry.Sleep(ctx, renewAfter(time.Until(origin.Offline.Expires)))
	}
	return nil
}

// renewAfter returns half of a permission's life, give or take a tenth of it, so that backends
// that started together do not ask together.
func renewAfter(life time.Duration) time.Duration {
	tenth := max(life/10, 1)
	return life/2 - tenth + rand.N(2*tenth)
}

// obtain asks the balancers, one after the other, until one gives a valid permission; nil if
// ctx ended.
func (c *Client) obtain(ctx context.Context) *datagram.Origin {
	search := dialer.NewLeaderSearch(c.cfg.dialer(), c.cfg.Balancers, minRetry)
	for ctx.Err() == nil {
		balancer := search.Next()
		origin, leader, err := c.ask(ctx, balancer)
		if leader != "" {
			if err = search.Follow(leader); err == nil {
				continue
			}
		}
		if origin != nil || ctx.Err() != nil {
			return origin
		}
		c.noteFailure(balancer, err)
		if errors.Is(err, ErrDenied) {
			retry.Pause(ctx, deniedRetry)
		} else {
			search.Pause(ctx, c.longestWait())
		}
	}
	return nil
}

// longestWait returns the longest wait between two attempts.
func (c *Client) longestWait() time.Duration {
	if o := c.Origin(); o != nil && !o.Expired(time.Now().Add(calmLife)) {
		return calmRetry
	}
	return maxRetry
}

// noteFailure notes why there is no new permission, and logs a reason that is new.
func (c *Client) noteFailure(balancer string, err error) {
	c.mu.Lock()
	news := c.failed == nil || c.failed.Error() != err.Error()
	c.failed = err
	c.mu.Unlock()
	if news {
		c.log.Warn("no new permission to sign, trying again", "balancer", balancer, "error", err)
	}
}

// use replaces the current permission.
func (c *Client) use(origin *datagram.Origin) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.origin, c.failed = origin, nil
	c.renewed++
	close(c.changed)
	c.changed = make(chan struct{})
	if origin.Offline == nil {
		c.log.Warn("the Destination's own key was handed over", "destination", origin.Destination.Base32())
		return
	}
	c.log.Info("permission to sign", "destination", origin.Destination.Base32(), "until", origin.Offline.Expires)
}

// Origin implements backend.Credentials.
func (c *Client) Origin() *datagram.Origin {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.origin
}

// Changed implements backend.Credentials.
func (c *Client) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// destination returns the Destination that replies must be for, zero if any will do.
func (c *Client) destination() i2p.Destination {
	if !c.cfg.Destination.IsZero() {
		return c.cfg.Destination
	}
	if o := c.Origin(); o != nil {
		return o.Destination
	}
	return i2p.Destination{}
}

// Status is a snapshot of a Client.
type Status struct {
	// Destination is zero until it is known.
	Destination i2p.Destination
	// Expires is when the permission ends; zero if there is none, or the key was
	// handed over.
	Expires time.Time
	// HandedOver says that the Destination's own key is used.
	HandedOver bool
	// Renewed counts the permissions so far.
	Renewed uint64
	// Error is why the last attempt to get one failed; empty if it did not.
	Error string
}

// Status returns a snapshot.
func (c *Client) Status() Status {
	s := Status{Destination: c.destination()}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.Renewed = c.renewed
	if c.failed != nil {
		s.Error = c.failed.Error()
	}
	if c.origin != nil && c.origin.Offline != nil {
		s.Expires = c.origin.Offline.Expires
	}
	s.HandedOver = c.origin != nil && c.origin.Offline == nil
	return s
}

var _ backend.Credentials = (*Client)(nil)

const (
	// controlVersion is the version of the control protocol.
	controlVersion = 1
	// askTimeout bounds one question, connecting included.
	askTimeout = 10 * time.Second
)

// ask asks one balancer, with a transient key that is new each time. leader is set if the
// balancer redirects there.
func (c *Client) ask(ctx context.Context, target string) (origin *datagram.Origin, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	transient, err := i2p.GenerateKeys()
	if err != nil {
		return nil, "", err
	}
	reply, err := c.call(ctx, target, c.request(transient))
	if err != nil {
		return nil, "", fmt.Errorf("balancer %s: %w", target, c.explain(err))
	}
	if to := reply.GetRedirect(); to != nil {
		if to.GetLeader() == "" {
			return nil, "", dialer.ErrNoLeader
		}
		return nil, to.GetLeader(), nil
	}
	if origin, err = c.accept(reply, transient); err != nil {
		return nil, "", fmt.Errorf("%w %s: %w", ErrReply, target, err)
	}
	return origin, "", nil
}

func (c *Client) request(transient *i2p.Keys) *controlpb.DelegateRequest {
	request := &controlpb.DelegateRequest{Version: controlVersion, Name: c.cfg.Name, HandOver: c.cfg.HandOver, AcceptsKeys: c.cfg.AcceptKeys}
	if !c.cfg.HandOver {
		key := transient.Destination.SigningKey()
		request.SigType, request.TransientKey = uint32(key.Type), key.Key
	}
	return request
}

// call makes a connection for one request: the next one is hours away.
func (c *Client) call(ctx context.Context, target string, request *controlpb.DelegateRequest) (*controlpb.DelegateReply, error) {
	conn, err := c.cfg.dialer().Connect(target)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return controlpb.NewControlClient(conn).Delegate(ctx, request)
}

// explain adds to an error of gRPC what to do about it.
func (c *Client) explain(err error) error {
	says := status.Convert(err).Message()
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated:
		if c.cfg.HandOver {
			return fmt.Errorf("%w to hand the key over: allow it there for this backend, or leave HandOver off and use offline signatures: %s", ErrDenied, says)
		}
		return fmt.Errorf("%w: give the backend a certificate for the name %q, and list it there as a backend: %s", ErrDenied, c.cfg.Name, says)
	case codes.InvalidArgument:
		return fmt.Errorf("%w the request: run the same version of Onelease on both sides, and check the Name: %s", ErrDenied, says)
	case codes.Unimplemented:
		return fmt.Errorf("%w: this balancer cannot delegate: upgrade it: %s", ErrDenied, says)
	case codes.Unavailable, codes.DeadlineExceeded:
		return fmt.Errorf("it cannot be reached: start it, or check the address and TLS: %s", says)
	}
	return err
}

const (
	// minLife is the shortest life of a permission. A shorter one could not be renewed in
	// time, and remotes' clocks may be a minute ahead.
	minLife = 5 * time.Minute
	// maxLife is the longest life. A permission cannot be taken back, so a longer one is a
	// mistake or an attack.
	maxLife = 31 * 24 * time.Hour
)

// accept checks the reply to a request with a transient key, and returns the key to sign with
// from now on.
func (c *Client) accept(reply *controlpb.DelegateReply, transient *i2p.Keys) (*datagram.Origin, error) {
	dest, n, err := i2p.ParseDestination(reply.GetDestination())
	if err == nil && n != len(reply.GetDestination()) {
		err = fmt.Errorf("%d bytes too many: %w", len(reply.GetDestination())-n, i2p.ErrInvalid)
	}
	if err != nil {
		return nil, fmt.Errorf("its Destination: %w", err)
	}
	if want := c.destination(); !want.IsZero() && want != dest {
		return nil, fmt.Errorf("it is of %s, this backend is of %s: correct the balancers' addresses", dest.Base32(), want.Base32())
	}
	if c.cfg.HandOver || c.cfg.AcceptKeys && len(reply.GetPrivateKeys()) > 0 {
		return handedOver(reply.GetPrivateKeys(), dest)
	}
	offline, err := permission(reply.GetOfflineSignature(), dest, transient.Destination.SigningKey())
	if err != nil {
		return nil, err
	}
	return &datagram.Origin{Destination: dest, Signer: transient, Offline: offline}, nil
}

// permission reads dest's permission for key.
func permission(b []byte, dest i2p.Destination, key i2p.SigningPublicKey) (*i2p.OfflineSignature, error) {
	offline, n, err := i2p.ParseOfflineSignature(b, dest.SigType())
	switch {
	case err != nil:
		return nil, err
	case n != len(b):
		return nil, fmt.Errorf("offline signature with %d bytes too many: %w", len(b)-n, i2p.ErrInvalid)
	case offline.Key.Type != key.Type:
		return nil, fmt.Errorf("offline signature for a key of type %v, want %v: %w", offline.Key.Type, key.Type, i2p.ErrInvalid)
	case !bytes.Equal(offline.Key.Key, key.Key):
		return nil, fmt.Errorf("offline signature for another key: %w", i2p.ErrInvalid)
	}
	if err := checkLife(offline); err != nil {
		return nil, err
	}
	return offline, offline.Verify(dest)
}

func checkLife(o *i2p.OfflineSignature) error {
	life := time.Until(o.Expires)
	switch {
	case life <= 0:
		return fmt.Errorf("offline signature that ended at %s: set the clocks: %w", o.Expires.UTC().Format(time.RFC3339), datagram.ErrExpired)
	case life < minLife:
		return fmt.Errorf("offline signature for less than %v: set the clocks, or a longer life there", minLife)
	case life > maxLife:
		return fmt.Errorf("offline signature for more than %v: set the clocks, or a shorter life there", maxLife)
	}
	return nil
}

// handedOver reads dest's own keys.
func handedOver(b []byte, dest i2p.Destination) (*datagram.Origin, error) {
	if len(b) == 0 {
		return nil, errors.New("it has no private keys")
	}
	keys, err := i2p.ParseKeys(b)
	switch {
	case err != nil:
		return nil, err
	case keys.Destination != dest:
		return nil, errors.New("its private keys are of another Destination")
	}
	if keys.Offline != nil { // the balancers have only a transient key themselves
		if err := checkLife(keys.Offline); err != nil {
			return nil, err
		}
	}
	return &datagram.Origin{Destination: dest, Signer: keys, Offline: keys.Offline}, nil
}
