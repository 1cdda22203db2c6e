package controlplane

import (
	"fmt"
	"slices"
	"testing"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate"
)

func TestTokenOfALargeClusterListsItsVoters(t *testing.T) {
	var members []raftstate.Member
	for i := range 100 {
		members = append(members, raftstate.Member{Addr: fmt.Sprint("m", i), Voter: i >= 97, Self: i == 98})
	}
	got, want := tokenAddresses("m98", members), []string{"m98", "m97", "m99", "m0"}
	if len(got) != pki.MaxAddresses || !slices.Equal(got[:len(want)], want) {
		t.Errorf("addresses = %v, want %d that begin with %v", got, pki.MaxAddresses, want)
	}
}
