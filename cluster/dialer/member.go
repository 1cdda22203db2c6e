package dialer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/onelease/onelease/cluster/pki"
)

// A machine that runs all three roles has one port, which belongs to its balancer. A backend offers
// ForwardProtocol whenever it connects to a frontend or to another backend. A listener of such a
// member ignores the offer. A balancer accepts it and authenticates the backend, which then names
// the member and completes a second TLS handshake with it, inside the first connection.
//
// The member is not selected in the ClientHello, because then anyone could request a backend's
// certificate, which names its Destination.

// ForwardProtocol is the ALPN name with which a backend reaches a member through a balancer's port.
const ForwardProtocol = "onelease-forward/1"

// MachineProtocol is the ALPN name with which the machines of "onelease up" exchange revisions. Its clients
// need an operator's certificate.
const MachineProtocol = "onelease-machine/1"

// Member connects over TLS to the frontend or backend that has the given role and name, at its own
// listener or at the port of its machine's balancer. An empty name accepts any member that has a
// listener of its own. dial, if not nil, replaces TCP.
func Member(ctx context.Context, addr string, dial dialFunc, creds *pki.Reloader, role pki.Role, name string) (net.Conn, error) {
	member, balancer := pki.ClientTLS(creds, role, name), pki.ClientTLS(creds, pki.Balancer, "")
	either := pki.ClientTLS(creds, role, name, ForwardProtocol)
	either.VerifyConnection = func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol == ForwardProtocol {
			return balancer.VerifyConnection(state)
		}
		return member.VerifyConnection(state)
	}
	conn, err := Secure(ctx, addr, dial, either)
	if err != nil || conn.(*tls.Conn).ConnectionState().NegotiatedProtocol != ForwardProtocol {
		return conn, err
	}
	if name == "" {
		conn.Close()
		return nil, fmt.Errorf("%s is the port of a whole machine: name the %s, or omit its address so that the leader supplies it", addr, role)
	}
	inner, err := Secure(ctx, addr, func(context.Context, string) (net.Conn, error) {
		return conn, writeTarget(conn, role, name)
	}, member)
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("reach %s %s through the balancer at %s: %w", role, name, addr, err)
	}
	return inner, nil
}

// writeTarget sends a length byte, followed by "ROLE/NAME".
func writeTarget(w io.Writer, role pki.Role, name string) error {
	target := string(role) + "/" + name
	_, err := w.Write(append([]byte{byte(len(target))}, target...))
	return err
}

// ReadTarget reads which member a backend requests on a connection with ForwardProtocol. It reads
// nothing beyond the request.
func ReadTarget(r io.Reader) (role pki.Role, name string, err error) {
	var length [1]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return "", "", err
	}
	target := make([]byte, length[0])
	if _, err := io.ReadFull(r, target); err != nil {
		return "", "", err
	}
	text, name, ok := strings.Cut(string(target), "/")
	if !ok {
		return "", "", errors.New("malformed request for a member")
	}
	return pki.Role(text), name, nil
}
