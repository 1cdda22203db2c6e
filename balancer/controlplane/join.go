package controlplane

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/hostport"
)

// Names in a node's directory, besides those of packages pki and nodedir.
const (
	keysName  = sealedkeys.FirstFile
	stateName = "raft"
)

// Errors that callers can test for.
var (
	// ErrInvalid means that a setting or a file is invalid; the message names it.
	ErrInvalid = nodedir.ErrInvalid
	// ErrExists means that the directory belongs to another node.
	ErrExists = errors.New("the directory is in use")
	// ErrRefused means that the cluster refused a request. The message gives the reason and the
	// fix.
	ErrRefused = errors.New("refused by the cluster")
	// ErrNoLeader means that no reachable balancer knows a leader.
	ErrNoLeader = errors.New("no balancer leads")
)

// An InitConfig configures a new cluster.
type InitConfig struct {
	// Dir is the new node's directory. It must be empty or missing.
	Dir string
	// ID names the first balancer. It has 1 to 64 characters from a-z, 0-9, ".", "-" and "_".
	ID string
	// Address is the host:port at which other nodes reach the balancer.
	Address string
	// Keys are the first Destination's keys. Transient keys are refused.
	Keys *i2p.Keys
	// Secret seals the keys in Dir. If nil, they are not stored, and an operator has to unlock
	// each balancer after each start. The CA's key is sealed in either case.
	Secret *keystore.Secret
	// Expect is the number of voters that the cluster needs before its first leader starts signing.
	// 0 means 1.
	Expect int
}

// Init creates a cluster: its CA, and the directory of the first balancer. The errors are
// ErrInvalid, ErrExists and those of the file system.
func Init(c InitConfig) error {
	id := pki.Identity{Cluster: pki.NewCluster(), Role: pki.Balancer, Name: c.ID}
	if err := c.check(id); err != nil {
		return err
	}
	if err := newDir(c.Dir); err != nil {
		return err
	}
	if err := c.makeCA(id); err != nil {
		return fmt.Errorf("create the cluster's certificates: %w", err)
	}
	if c.Secret != nil {
		if err := keystore.Create(filepath.Join(c.Dir, keysName), c.Keys, c.Secret); err != nil {
			return err
		}
	}
	return nodedir.Info{
		Cluster:     id.Cluster,
		Role:        string(id.Role),
		Name:        id.Name,
		Destination: c.Keys.Destination.Base64(),
		Address:     c.Address,
		Voter:       true,
		First:       true,
		Expect:      c.Expect,
	}.Write(c.Dir)
}

// Check validates c without looking at Dir. The error is ErrInvalid.
func (c InitConfig) Check() error {
	return c.check(pki.Identity{Cluster: pki.NewCluster(), Role: pki.Balancer, Name: c.ID})
}

// errTransient is returned for transient signing keys. They are refused because different
// encryption keys would be derived from them.
var errTransient = errors.New("transient keys cannot delegate signing to backends: use the Destination's master key")

func (c *InitConfig) check(id pki.Identity) error {
	if err := id.Validate(); err != nil {
		return fmt.Errorf("balancer name: %w: %w", err, ErrInvalid)
	}
	if err := checkAddress(c.Address); err != nil {
		return err
	}
	if c.Expect < 0 || c.Expect > 9 {
		return fmt.Errorf("%d balancers expected: want 1 to 9, an odd number: %w", c.Expect, ErrInvalid)
	}
	return checkKeys(c.Keys)
}

// checkKeys returns an error if a cluster cannot serve a Destination with these keys.
func checkKeys(keys *i2p.Keys) error {
	switch {
	case keys == nil:
		return fmt.Errorf("no Destination keys: %w", ErrInvalid)
	case keys.Offline != nil:
		return fmt.Errorf("%w: %w", errTransient, ErrInvalid)
	}
	return nil
}

func (c *InitConfig) makeCA(id pki.Identity) error {
	ca, err := pki.NewCA(id.Cluster)
	if err != nil {
		return err
	}
	return errors.Join(ca.SaveSealed(c.Dir, sealedkeys.CASeal(c.Keys)), ca.SaveCredentials(id, c.Dir))
}

// A JoinConfig configures a node that joins a cluster.
type JoinConfig struct {
	// Dir is the new node's directory. It must be empty or missing, unless a node other than a
	// balancer joins again after its removal.
	Dir string
	// Token is the invitation, which contains the node's role and name.
	Token *pki.Token
	// Address is the host:port at which other nodes reach a balancer. It is empty for other roles.
	Address string
	// Dial connects to the balancers; TCP if nil.
	Dial DialFunc
	// Name and StoreKeys are required with a node token, and unused otherwise. Name names the
	// machine's balancer. StoreKeys receives the first Destination's keys before Dir is complete.
	Name      string
	StoreKeys func(*i2p.Keys) error
}

// Join exchanges an invitation for a certificate, and creates the node's directory. A balancer
// becomes a member when it first starts. The errors are ErrInvalid, ErrExists, ErrRefused,
// ErrNoLeader and connection errors.
func Join(ctx context.Context, c JoinConfig) error {
	if err := c.check(); err != nil {
		return err
	}
	save := (*pki.Credentials).Overwrite
	if !c.isRejoin(ctx) {
		if err := newDir(c.Dir); err != nil {
			return err
		}
		save = (*pki.Credentials).Save
	}
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	csr, err := pki.CSR(key, c.Token.Node.Role, c.Token.Node.Name)
	if err != nil {
		return err
	}
	reply, err := c.redeem(ctx, csr)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	creds, err := pki.NewCredentials(key, reply.GetCertificates(), caOf(reply.GetCertificates()))
	if err != nil {
		return fmt.Errorf("join: invalid reply from balancer: %w", err)
	}
	if creds.CAPin() != c.Token.CA {
		return fmt.Errorf("join: the certificate is not from the CA that the token names: %w", ErrInvalid)
	}
	return c.write(creds, save, reply)
}

func (c *JoinConfig) check() error {
	if c.Dial == nil {
		c.Dial = dialTCP
	}
	if c.Token == nil {
		return fmt.Errorf("no token: create one with \"onelease cluster invite\": %w", ErrInvalid)
	}
	machine := c.Token.Node.Role == pki.Machine
	if !machine {
		c.Name = "" // a name in the request means a node token
	}
	switch balancer := machine || c.Token.Node.Role == pki.Balancer; {
	case machine && (c.Name == "" || c.StoreKeys == nil):
		return fmt.Errorf("the token is for a whole machine: use it with \"onelease up --cluster ADDRESS --join FILE\": %w", ErrInvalid)
	case balancer && c.Address == "":
		return fmt.Errorf("no address: specify the host:port at which the other balancers and the frontends reach this one: %w", ErrInvalid)
	case balancer:
		if err := checkAddress(c.Address); err != nil {
			return err
		}
	case c.Address != "":
		return fmt.Errorf("an address was given for a %s, but only balancers accept connections: %w", c.Token.Node.Role, ErrInvalid)
	}
	return nil
}

// otherBalancers returns the token's balancers without this node's address, which may be that of the machine that it
// replaces. A request to that address would wait for this process.
func (c *JoinConfig) otherBalancers() []string {
	return slices.DeleteFunc(slices.Clone(c.Token.Balancers), func(addr string) bool { return addr == c.Address })
}

// redeem requests a certificate from the token's balancers. It retries during an election, and after a
// broken connection.
func (c *JoinConfig) redeem(ctx context.Context, csr []byte) (*clusterpb.JoinReply, error) {
	if len(c.otherBalancers()) == 0 {
		return nil, fmt.Errorf("the token names no balancer but %s, which is this machine's address: create a new token on a running machine, or give this one another address: %w", c.Address, ErrInvalid)
	}
	waitCtx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		reply, mayRetry, err := c.redeemOnce(ctx, csr)
		if !mayRetry || waitCtx.Err() != nil {
			return reply, err
		}
		select {
		case <-time.After(retryDelay):
		case <-waitCtx.Done():
		}
	}
}

// redeemOnce tries each balancer once, until the leader replies. That includes a leader that they name, which may
// have joined after the token was created; it too must have a certificate of the token's CA. mayRetry reports
// whether a leader may reply soon.
func (c *JoinConfig) redeemOnce(ctx context.Context, csr []byte) (reply *clusterpb.JoinReply, mayRetry bool, err error) {
	var errs []error
	addrs := c.otherBalancers()
	inToken := len(addrs)
	for i := 0; i < len(addrs); i++ {
		addr := addrs[i]
		timeout := requestTimeout
		if i == len(addrs)-1 {
			timeout = enterTimeout // no other is left to try, and an abandoned request may use up the token
		}
		watch := &hangUpWatch{dial: c.Dial}
		reply, err := c.redeemAt(ctx, addr, watch.Dial, csr, timeout)
		if err == nil {
			return reply, false, nil
		}
		if isFinal(err) {
			return nil, false, plainError(err)
		}
		leader := redirectOf(err)
		isUntried := leader != "" && leader != c.Address && !slices.Contains(addrs, leader)
		if i < inToken && isUntried {
			addrs = append(addrs, leader)
		}
		isCutOff := status.Code(err) == codes.Unavailable && watch.hungUp.Load()
		mayRetry = mayRetry || isElecting(err) || isCutOff
		errs = append(errs, fmt.Errorf("balancer %s: %w", addr, plainError(err)))
	}
	return nil, mayRetry, errors.Join(errs...)
}

// redeemAt requests a certificate from the balancer at addr.
func (c *JoinConfig) redeemAt(ctx context.Context, addr string, dial DialFunc, csr []byte, timeout time.Duration) (*clusterpb.JoinReply, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := connect(addr, dial, pki.JoinTLS(c.Token))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Join(ctx, &clusterpb.JoinRequest{
		Version: joinVersion,
		Invite:  c.Token.Invite,
		Secret:  c.Token.Proof(csr),
		Request: csr,
		ClockMs: time.Now().UnixMilli(),
		Name:    c.Name,
	})
}

// isElecting reports whether a balancer replied that there is no leader, or named a leader, which
// may be unreachable.
func isElecting(err error) bool {
	message := status.Convert(err).Message()
	return message == noLeaderMessage || strings.HasSuffix(message, redirectSuffix)
}

// isFinal reports whether the other balancers would give the same answer.
func isFinal(err error) bool {
	switch status.Code(err) {
	case codes.PermissionDenied, codes.InvalidArgument, codes.AlreadyExists:
		return true
	}
	return false
}

// write writes the node's directory.
func (c *JoinConfig) write(creds *pki.Credentials, save func(*pki.Credentials, string) error, reply *clusterpb.JoinReply) error {
	dest, _, err := i2p.ParseDestination(reply.GetDestination())
	if err != nil {
		return fmt.Errorf("join: invalid reply from balancer: %w", err)
	}
	if err := save(creds, c.Dir); err != nil {
		return err
	}
	if len(reply.GetAuthority()) > 0 {
		if err := pki.SaveAuthority(c.Dir, reply.GetAuthority()); err != nil {
			return fmt.Errorf("join: invalid reply from balancer: %w", err)
		}
	}
	if sealed := reply.GetSealedKeys(); len(sealed) > 0 {
		if err := keystore.WriteSealed(filepath.Join(c.Dir, keysName), sealed); err != nil {
			return err
		}
	}
	if c.Token.Node.Role == pki.Machine {
		if err := c.storeKeys(dest, reply.GetKeys()); err != nil {
			return fmt.Errorf("join: %w", err)
		}
		if err := accesslist.Inherit(c.Dir, reply.GetAccessLists()); err != nil {
			return fmt.Errorf("join: %w", err)
		}
	}
	id := creds.Identity()
	return nodedir.Info{
		Cluster:         id.Cluster,
		Role:            string(id.Role),
		Name:            id.Name,
		Destination:     dest.Base64(),
		Address:         c.Address,
		Balancers:       c.Token.Balancers,
		Voter:           reply.GetVoter(),
		DestinationName: reply.GetDestinationName(),
		FirstSite:       reply.GetFirstSite(),
	}.Write(c.Dir)
}

// storeKeys decrypts the keys that a node token grants, and passes them to StoreKeys.
func (c *JoinConfig) storeKeys(dest i2p.Destination, sealed []byte) error {
	plain, err := c.Token.OpenKeys(sealed)
	if err != nil {
		return err
	}
	defer clear(plain)
	keys, err := i2p.ParseKeys(plain)
	if err != nil {
		return err
	}
	if keys.Destination.Hash() != dest.Hash() {
		return fmt.Errorf("the balancer sent the keys of another Destination: %w", ErrInvalid)
	}
	return c.StoreKeys(keys)
}

// caOf returns the CA's certificate, which follows the node's own in PEM.
func caOf(certificates []byte) []byte {
	_, rest := pem.Decode(certificates)
	return rest
}

// newDir creates a directory for a new node. It rejects one that is in use or not writable, since
// the invitation would otherwise be lost.
func newDir(dir string) error {
	if dir == "" {
		return fmt.Errorf("no directory (Dir): %w", ErrInvalid)
	}
	if info, err := nodedir.Read(dir); err == nil {
		return fmt.Errorf("%s belongs to %s %q: use another directory: %w", dir, info.Role, info.Name, ErrExists)
	}
	if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
		return fmt.Errorf("%s is not empty: use another directory, or remove what an interrupted attempt has left: %w", dir, ErrExists)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the node's directory: %w", err)
	}
	probe, err := os.CreateTemp(dir, ".probe-*")
	if err != nil {
		return fmt.Errorf("the node's directory cannot be written to: %w", err)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// checkAddress returns an error if other machines cannot connect to addr.
func checkAddress(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || port == "" || port == "0" {
		return fmt.Errorf("address %q: want host:port at which the other balancers and the frontends reach this one: %w", addr, ErrInvalid)
	}
	if err := hostport.Check(addr); err != nil {
		return fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("address %q: other nodes cannot connect to it; name this machine: %w", addr, ErrInvalid)
	}
	return nil
}
