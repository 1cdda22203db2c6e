package privacy

import (
	"errors"
	"fmt"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/i2p/blind"
)

// OnlyAuth reports whether c sets Auth and nothing else.
func (c Change) OnlyAuth() bool {
	return c.Auth != "" && c.Initial == nil && c.Add == nil && c.Revoke == ""
}

// Request returns c as a request about the named Destination. It omits Replace, and an empty Initial.
func (c Change) Request(destination string) *nodepb.PrivacyRequest {
	r := &nodepb.PrivacyRequest{
		Destination: destination,
		Auth:        string(c.Auth),
		Initial:     FormatClients(c.Initial),
		Revoke:      c.Revoke,
	}
	if c.Add != nil {
		r.Add = FormatClients([]Client{*c.Add})
	}
	return r
}

// ParseRequest is the inverse of Change.Request.
func ParseRequest(r *nodepb.PrivacyRequest) (c Change, err error) {
	c = Change{Auth: blind.Auth(r.GetAuth()), Revoke: r.GetRevoke()}
	if r.GetInitial() != "" {
		c.Initial, err = ParseClients(r.GetInitial())
		if err != nil {
			return c, fmt.Errorf("initial clients: %w", err)
		}
	}
	if r.GetAdd() != "" {
		added, err := ParseClients(r.GetAdd())
		if err != nil || len(added) != 1 {
			return c, errors.New("want one client to add, with a name and a key")
		}
		c.Add = &added[0]
	}
	return c, nil
}

// Reply describes s without its keys. address is the b33 address, or empty for a public site.
func (s Settings) Reply(address string) *nodepb.PrivacyReply {
	reply := &nodepb.PrivacyReply{Auth: string(s.Auth), Address: address}
	for _, c := range s.Clients {
		reply.Clients = append(reply.Clients, c.Name)
	}
	return reply
}
