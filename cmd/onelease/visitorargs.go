package main

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/visitors"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
)

// standIns returns the addresses by which a proxy's target may know a visitor.
func standIns(visitor string) []string {
	hash, _ := i2p.ParseBase32(visitor) // a backend has written it
	return []string{admission.LocalStandIn(hash, netip.Addr{}).String(), admission.StandIn(hash).String()}
}

// findByStandIn returns the only recent or blocked visitor that has the address.
func (f visitorFlags) findByStandIn(cmd *cobra.Command, ip netip.Addr) (string, error) {
	f.Top = visitors.MaxListed
	f.Unblock = false
	f.For = 0
	v, err := f.send(cmd)
	if err != nil {
		return "", err
	}

	var found []string
	for _, site := range v.Sites {
		for _, u := range site.Busiest {
			found = append(found, u.Visitor)
		}
		for _, b := range site.Blocked {
			found = append(found, b.Visitor)
		}
	}
	found = slices.DeleteFunc(found, func(visitor string) bool { return !slices.Contains(standIns(visitor), ip.String()) })
	slices.Sort(found)
	found = slices.Compact(found)

	switch len(found) {
	case 0:
		return "", fmt.Errorf("no recent or blocked visitor has the address %v: see \"onelease visitors\"", ip)
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("several visitors have the address %v: name one of %s", ip, strings.Join(found, ", "))
}

// A blockTime is the value of --for: a duration, or a number of days.
type blockTime time.Duration

func (t *blockTime) Type() string { return "duration" }

func (t *blockTime) String() string { return either(*t == 0, "0", time.Duration(*t).String()) }

func (t *blockTime) Set(text string) error {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			text = fmt.Sprint(24*days, "h")
		}
	}
	d, err := time.ParseDuration(text)
	*t = blockTime(d)
	return err
}
