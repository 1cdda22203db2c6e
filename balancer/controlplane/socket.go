package controlplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/fault/httpfault"
	"github.com/onelease/onelease/internal/unixsock"
)

// A balancer's certificate carries no operator rights, because its key is not sealed: a locked
// balancer must be reachable. When a command is run with a balancer's directory, the balancer
// running there issues an operator certificate that is valid for operatorCertLifetime. The request
// arrives on a socket that only the balancer's user and root can connect to, and needs the cookie
// beside it. A copy of the directory therefore grants no operator rights, and an operator on the
// machine needs no other certificate.

const (
	// operatorCertLifetime covers one command, including the wait for a leader and clock skew.
	operatorCertLifetime = 15 * time.Minute
	// maxRequest limits a request and its response, in bytes. A Destination's keys take up to 5 KB,
	// and certificates 2 KB.
	maxRequest = 16 << 10
	// shutdownTimeout is how long requests in progress may take when the balancer stops.
	shutdownTimeout = time.Second
	// socketTimeout limits a request, which waits while a starting balancer decrypts its keys.
	socketTimeout = 20 * time.Second
)

// socketPath returns the path of the balancer's socket for users of its machine.
func socketPath(dir string) string { return filepath.Join(dir, "commands.sock") }

// listenSocket opens the command socket. That is done before the keys are decrypted, which takes
// seconds, so that a command waits for a starting balancer instead of failing.
func (n *Node) listenSocket() (err error) {
	if n.cfg.inProcess {
		return nil
	}
	n.socket, err = unixsock.ListenWithCookie(socketPath(n.cfg.Dir))
	if err != nil {
		n.cfg.Logger.Warn("cannot listen on the command socket; use an operator's directory for commands", "err", err)
	}
	return nil
}

// serveSocket serves local users until the node stops. It issues operator certificates, and accepts
// the keys that unlock the balancer, so that they cross no network.
func (n *Node) serveSocket() {
	ln := n.socket
	path := socketPath(n.cfg.Dir)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /pass", n.handleOperatorCert)
	mux.HandleFunc("POST /unlock", n.handleUnlock)
	server := &http.Server{
		Handler:           httpfault.Handler(mux, n.cfg.Logger),
		ReadHeaderTimeout: 10 * time.Second,
		ReadTimeout:       10 * time.Second,
	}
	ln.Guard(server, func(*http.Request) bool { return true })
	n.running.Go(func() { _ = server.Serve(accept.WithRetry(ln, n.cfg.Logger)) }) // returns when the server closes
	n.running.Go(func() {
		<-n.ctx.Done()
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		_ = server.Shutdown(ctx) // requests in progress use the store, which is closed after this
		server.Close()
		os.Remove(path)
	})
}

// handleOperatorCert answers a certificate request.
func (n *Node) handleOperatorCert(w http.ResponseWriter, r *http.Request) {
	csr, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	cert, err := n.signOperatorCert(csr)
	if err != nil {
		http.Error(w, status.Convert(err).Message(), http.StatusConflict) // Commander returns the message
		return
	}
	n.cfg.Logger.Info("operator certificate issued to a local user", "name", n.info.Name, "lifetime", operatorCertLifetime)
	_, _ = w.Write(cert) // the client may be gone
}

// handleUnlock accepts the Destination's keys.
func (n *Node) handleUnlock(w http.ResponseWriter, r *http.Request) {
	keys, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	if err == nil {
		err = n.unlockBytes(keys)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
	}
}

// unlockBytes unlocks the balancer with a private key file, and then overwrites the bytes.
func (n *Node) unlockBytes(keys []byte) error {
	defer clear(keys)
	parsed, err := i2p.ParseKeys(keys)
	if err == nil {
		err = n.Unlock(parsed)
	}
	if err == nil {
		n.cfg.Logger.Info("balancer unlocked; keys are held in memory")
	}
	return err
}

// signOperatorCert signs an operator's certificate with the balancer's name, if the balancer is a
// member.
func (n *Node) signOperatorCert(csr []byte) ([]byte, error) {
	ca, err := n.unlockedCA()
	if err != nil {
		return nil, err
	}
	if !n.isMember(n.info.Name) {
		return nil, fmt.Errorf("balancer %q is not a member of the cluster: use another balancer's directory, or an operator's", n.info.Name)
	}
	return ca.Sign(csr, pki.Identity{
		Cluster: n.info.Cluster,
		Role:    pki.Operator,
		Name:    n.info.Name,
	}, operatorCertLifetime)
}

// ErrNotRunning means that no balancer is running in the directory. Commands that use a balancer's
// directory need one.
var ErrNotRunning = errors.New("no balancer runs with that directory")

// Commander returns a Client with operator rights. For an operator's directory that is c itself.
// For a balancer's directory, it gets a 15-minute certificate from the balancer that runs there.
// The errors are ErrNotRunning, ErrRefused and those of the socket.
func (c *Client) Commander(ctx context.Context) (*Client, error) {
	own := c.creds.Credentials()
	if own.Identity().Role != pki.Balancer {
		return c, nil
	}
	creds, err := newOperatorCreds(own, func(csr []byte) ([]byte, error) { return requestOperatorCert(ctx, c.dir, csr) })
	if err != nil {
		return nil, fmt.Errorf("get an operator certificate: %w", err)
	}
	return &Client{creds: pki.Static(creds), addrs: c.addrs, dial: c.dial}, nil
}

// newOperatorCreds returns operator credentials for own's cluster, with a certificate issued by
// sign.
func newOperatorCreds(own *pki.Credentials, sign func(csr []byte) ([]byte, error)) (*pki.Credentials, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	csr, err := pki.CSR(key, pki.Operator, own.Identity().Name)
	if err != nil {
		return nil, err
	}
	cert, err := sign(csr)
	if err != nil {
		return nil, err
	}
	return pki.NewCredentials(key, cert, own.CAPEM())
}

// UnlockHere sends the first Destination's keys to the balancer that runs in dir, which keeps them
// in memory. The errors are those of Commander.
func UnlockHere(ctx context.Context, dir string, keys *i2p.Keys) error {
	content := keys.Bytes()
	defer clear(content)
	_, err := callSocket(ctx, dir, "/unlock", content)
	return err
}

// requestOperatorCert requests a certificate from the balancer running in dir.
func requestOperatorCert(ctx context.Context, dir string, csr []byte) ([]byte, error) {
	return callSocket(ctx, dir, "/pass", csr)
}

func callSocket(ctx context.Context, dir, route string, content []byte) ([]byte, error) {
	path := socketPath(dir)
	ctx, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://balancer"+route, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	response, err := unixsock.Transport(path).RoundTrip(request)
	if err != nil {
		return nil, socketError(path, err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxRequest))
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%w: %s", ErrRefused, bytes.TrimSpace(answer))
	}
	return answer, err
}

// socketError explains a failed request to the socket, with the fix if there is one.
func socketError(path string, err error) error {
	switch {
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%w: run the command as the user that runs the balancer, or as root", err)
	case unixsock.IsUnreachable(err):
		return fmt.Errorf("%w (%s): start it, or use an operator's directory (\"onelease cluster invite --role operator\")", ErrNotRunning, path)
	}
	return fmt.Errorf("query the balancer: %w", err)
}
