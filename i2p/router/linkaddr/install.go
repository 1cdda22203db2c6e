package linkaddr

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
)

// routeProtocol marks the address's route, which is the only record of it. No routing daemon is registered with
// this number, so network managers leave the route alone.
const routeProtocol = 79

// Programs are the programs that Add and Remove run, with their Debian packages.
var Programs = map[string]string{"ip": "iproute2", "nft": "nftables"}

// Bridges are the default bridges of Docker and Podman, through which an edge in a container replies.
var Bridges = []string{"docker0", "podman0"}

// deleteTables creates the tables first, because nft refuses to delete a missing one.
const deleteTables = "table arp onelease; delete table arp onelease; table ip onelease; delete table ip onelease\n"

// filter drops all packets to the address, except those of TCP connections that were opened from it. It is
// stateless, so it does not turn on connection tracking, and it precedes any NAT, which would lead to containers.
const filter = `
table arp onelease {
	chain input { type filter hook input priority filter; arp daddr ip $link drop; }
}
table ip onelease {
	chain link {
		tcp flags & (syn | ack) != syn accept
		drop
	}
	chain output { type filter hook output priority raw; ip daddr $link jump link; }
	chain prerouting {
		type filter hook prerouting priority raw
		ip daddr $link iifname != $inside drop
		ip daddr $link iifname != "lo" jump link
	}
	chain postrouting { type filter hook postrouting priority filter; ip saddr $link oifname != $inside drop; }
}
`

// An assignment is an address of an interface.
type assignment struct {
	Addr   netip.Addr `json:"local"`
	Bits   int        `json:"prefixlen"`
	Label  string     `json:"label"`
	device string
}

// isObsolete reports whether a is the link address of release 0.7 or earlier.
func (a assignment) isObsolete() bool {
	isFixed := a.Addr == Fixed && a.Bits == 32
	return isFixed || strings.HasPrefix(a.Label, "lo:onelease")
}

// Add gives the machine a filtered link address, and removes those of earlier releases. If the machine has a
// link address already, Add keeps it and restores its filter. An error may contain the address.
func Add(ctx context.Context) error {
	link, all, err := inspect(ctx)
	if err != nil {
		return err
	}
	if !link.IsValid() {
		link = choose(all) // never an obsolete one, which another program may have published
	}

	definitions := fmt.Sprintf("define link = %v\ndefine inside = { lo, %s }\n", link, strings.Join(Bridges, ", "))
	if _, err := run(ctx, deleteTables+definitions+filter, "nft", "-f", "-"); err != nil {
		return err
	}
	_, err = run(ctx, routeCommand("replace", link)+deleteObsolete(all), "ip", "-batch", "-")
	return err
}

// choose returns a new link address that is in none of the machine's networks.
func choose(all []assignment) netip.Addr {
	link := random()
	shadows := func(a assignment) bool { return a.Bits >= 8 && netip.PrefixFrom(a.Addr, a.Bits).Contains(link) }
	for slices.ContainsFunc(all, shadows) {
		link = random()
	}
	return link
}

// Remove removes the link address, those of earlier releases, and their filter. An error may contain the address.
func Remove(ctx context.Context) error {
	link, all, err := inspect(ctx)
	if err != nil {
		return err
	}
	commands := deleteObsolete(all)
	if link.IsValid() {
		commands += routeCommand("delete", link)
	}
	if _, err := run(ctx, commands, "ip", "-batch", "-"); err != nil {
		return err
	}
	_, err = run(ctx, deleteTables, "nft", "-f", "-")
	return err
}

func routeCommand(verb string, link netip.Addr) string {
	return fmt.Sprintf("route %s local %v/32 dev lo protocol %d\n", verb, link, routeProtocol)
}

func deleteObsolete(all []assignment) (commands string) {
	for _, a := range all {
		if a.isObsolete() {
			commands += fmt.Sprintf("address delete %v/%d dev %s\n", a.Addr, a.Bits, a.device)
		}
	}
	return commands
}

// inspect returns the result of Routed, and the IPv4 addresses of the machine's interfaces.
func inspect(ctx context.Context) (link netip.Addr, all []assignment, err error) {
	out, err := run(ctx, "", "ip", "-json", "-4", "address", "show")
	if err != nil {
		return link, nil, err
	}
	var devices []struct {
		Name      string       `json:"ifname"`
		Addresses []assignment `json:"addr_info"`
	}
	if err := json.Unmarshal(out, &devices); err != nil {
		return link, nil, fmt.Errorf("output of ip address show: %w", err)
	}
	for _, device := range devices {
		for _, a := range device.Addresses {
			a.device = device.Name
			all = append(all, a)
		}
	}
	link, err = Routed()
	return link, all, err
}

// run runs a program. The address belongs in its input, because all users can read its arguments.
func run(ctx context.Context, input, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w: install %s, and run this as root", err, Programs[program])
	}
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		reason, _, _ := bytes.Cut(bytes.TrimSpace(failed.Stderr), []byte("\n"))
		return nil, fmt.Errorf("%s: %w: %s", program, err, reason)
	}
	return out, err
}
