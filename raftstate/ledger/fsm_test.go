package ledger_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/ledger/ledgertest"
	"github.com/onelease/onelease/raftstate/statepb"
)

// applyAll applies commands to an empty state in term 1 and fails the test if one is refused.
func applyAll(t *testing.T, cmds ...*statepb.Command) *ledger.State {
	t.Helper()
	s := ledger.New()
	for i, cmd := range cmds {
		var err error
		if s, _, err = s.Apply(1, cmd); err != nil {
			t.Fatalf("command %d: %v", i, err)
		}
	}
	return s
}

// checkRefused checks that cmd fails with want and changes nothing.
func checkRefused(t *testing.T, s *ledger.State, term uint64, cmd *statepb.Command, want error) {
	t.Helper()
	before, _ := s.Encode()
	next, result, err := s.Apply(term, cmd)
	if !errors.Is(err, want) {
		t.Errorf("Apply = %v, want it refused with %v", err, want)
	}
	after, _ := s.Encode()
	if next != s || !bytes.Equal(before, after) || result != (ledger.Result{}) {
		t.Error("a refused command changed the state or returned a result")
	}
}

func TestFrontends(t *testing.T) {
	member, publisher := ledger.Roles{Member: true}, ledger.Roles{Publisher: true}
	pool := ledger.Pool{Up: true, Leases: ledgertest.Leases(3)}
	s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), member), ledger.ReportPool("a", pool), ledger.PutFrontend("b", ledgertest.Hash(1), publisher),
		ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{Member: true, Publisher: true}))
	a := s.Frontends["a"]
	if a.Name != "a" || a.Destination != ledgertest.Hash(1) || !a.Roles.Member || !a.Roles.Publisher {
		t.Errorf("frontend a = %+v, want Destination 1 with both roles", a)
	}
	if !a.Pool.Up || len(a.Pool.Leases) != 3 || a.Pool.Leases[2] != pool.Leases[2] {
		t.Errorf("pool after changing roles = %+v, want it unchanged", a.Pool)
	}
	if s.Frontends["b"].Roles != publisher {
		t.Errorf("frontend b = %+v, want only the publisher role", s.Frontends["b"])
	}
	checkRefused(t, s, 1, ledger.PutFrontend("a", ledgertest.Hash(2), member), ledger.ErrInvalid)
	checkRefused(t, s, 1, ledger.ReportPool("c", pool), ledger.ErrUnknownFrontend)
	checkRefused(t, s, 1, ledger.RemoveFrontend("c"), ledger.ErrUnknownFrontend)
}

func TestRemoveFrontendDropsItsRecordOnly(t *testing.T) {
	s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{}), ledger.PutFrontend("b", ledgertest.Hash(1), ledger.Roles{}),
		ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, ""), ledgertest.Record(2, "a"), ledgertest.Record(3, "b")), ledger.RemoveFrontend("a"))
	d := s.Destination(ledgertest.Hash(1))
	if _, ok := d.Own["a"]; ok || d.Own["b"].Seq != 3 || d.Merged.Seq != 1 {
		t.Errorf("Destination after removing a = %+v, want only a's record dropped", d)
	}
	checkRefused(t, s, 1, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(4, "a")), ledger.ErrUnknownFrontend)
	s = applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{}), ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, "a")), ledger.RemoveFrontend("a"))
	if d := s.Destination(ledgertest.Hash(1)); d.LastSeq != 1 || d.LastPublished != ledgertest.Record(1, "").Published {
		t.Errorf("Destination after removing its last frontend = %+v, want the last seq and published time kept", d)
	}
}

func TestIssue(t *testing.T) {
	s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{}), ledger.PutFrontend("other", ledgertest.Hash(2), ledger.Roles{}))
	s, result, err := s.Apply(7, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, ""), ledgertest.Record(2, "a")))
	if want := (ledger.Result{Term: 7, Seq: 2, Published: ledgertest.Record(2, "").Published}); err != nil || result != want {
		t.Fatalf("Apply = %+v, %v; want %+v", result, err, want)
	}
	own := ledgertest.Record(2, "a")
	own.Term = 7
	if d := s.Destination(ledgertest.Hash(1)); d.Own["a"] != own || d.Merged.Seq != 1 || d.LastTerm != 7 {
		t.Errorf("Destination = %+v, want both records and term 7", d)
	}
	gap, early, equal := ledgertest.Record(4, ""), ledgertest.Record(3, ""), ledgertest.Record(3, "")
	early.Published--
	equal.Published, equal.Expires = own.Published, own.Expires
	for name, rs := range map[string][]ledger.Record{
		"repeated seq":                    {ledgertest.Record(2, "")},
		"gap":                             {gap},
		"same published time":             {equal},
		"published earlier":               {early},
		"valid, then gap":                 {ledgertest.Record(3, ""), ledgertest.Record(5, "")},
		"valid, then repeated seq":        {ledgertest.Record(3, ""), ledgertest.Record(3, "")},
		"valid, then same published time": {ledgertest.Record(3, ""), {Seq: 4, Published: ledgertest.Record(3, "").Published, Expires: ledgertest.Record(3, "").Expires}},
	} {
		t.Run(name, func(t *testing.T) { checkRefused(t, s, 7, ledger.Issue(ledgertest.Hash(1), rs...), ledger.ErrStale) })
	}
	checkRefused(t, s, 6, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, "")), ledger.ErrStale)
	checkRefused(t, s, 7, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, ""), ledgertest.Record(4, "nobody")), ledger.ErrUnknownFrontend)
	checkRefused(t, s, 7, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, ""), ledgertest.Record(4, "other")), ledger.ErrInvalid)
	_, _, err = s.Apply(7, ledger.Issue(ledgertest.Hash(1), gap))
	for _, part := range []string{"seq 2", fmt.Sprint("published ", own.Published)} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("error %q does not name the last %s", err, part)
		}
	}
}

func TestEpoch(t *testing.T) {
	s := applyAll(t, ledger.SetEpoch(ledgertest.Hash(1), 3, "member lost"))
	if d := s.Destination(ledgertest.Hash(1)); d.Epoch != 3 || d.EpochReason != "member lost" {
		t.Errorf("Destination = %+v, want epoch 3 with its reason", d)
	}
	checkRefused(t, s, 1, ledger.SetEpoch(ledgertest.Hash(1), 3, ""), ledger.ErrStale)
	checkRefused(t, s, 1, ledger.SetEpoch(ledgertest.Hash(1), 2, ""), ledger.ErrStale)
	checkRefused(t, ledger.New(), 1, ledger.SetEpoch(ledgertest.Hash(1), 0, ""), ledger.ErrStale)
}

func TestCommandLimits(t *testing.T) {
	s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{}))
	issue := func(edit func(*statepb.Record)) *statepb.Command {
		cmd := ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, ""))
		edit(cmd.GetIssue().GetRecords()[0])
		return cmd
	}
	report := func(edit func(*statepb.Lease)) *statepb.Command {
		cmd := ledger.ReportPool("a", ledger.Pool{Leases: ledgertest.Leases(1)})
		edit(cmd.GetReportPool().GetLeases()[0])
		return cmd
	}
	for name, cmd := range map[string]*statepb.Command{
		"no name":                              ledger.PutFrontend("", ledgertest.Hash(1), ledger.Roles{}),
		"long name":                            ledger.PutFrontend(strings.Repeat("a", 65), ledgertest.Hash(1), ledger.Roles{}),
		"capitals":                             ledger.PutFrontend("A", ledgertest.Hash(1), ledger.Roles{}),
		"space in name":                        ledger.PutFrontend("a b", ledgertest.Hash(1), ledger.Roles{}),
		"19 leases":                            ledger.ReportPool("a", ledger.Pool{Leases: ledgertest.Leases(19)}),
		"lease without expiry":                 report(func(l *statepb.Lease) { l.EndUnix = 0 }),
		"short gateway":                        report(func(l *statepb.Lease) { l.Gateway = l.Gateway[1:] }),
		"no records":                           ledger.Issue(ledgertest.Hash(1)),
		"258 records":                          ledger.Issue(ledgertest.Hash(1), ledgertest.Records(1, 258)...),
		"lifetime of 661 s":                    issue(func(r *statepb.Record) { r.ExpiresUnix = r.PublishedUnix + 661 }),
		"zero lifetime":                        issue(func(r *statepb.Record) { r.ExpiresUnix = r.PublishedUnix }),
		"expires before publication":           issue(func(r *statepb.Record) { r.ExpiresUnix = r.PublishedUnix - 1 }),
		"unknown kind":                         issue(func(r *statepb.Record) { r.Kind = 3 }),
		"short digest":                         issue(func(r *statepb.Record) { r.Digest = r.Digest[1:] }),
		"published record with a frontend":     issue(func(r *statepb.Record) { r.Frontend = "a" }),
		"per-router record without a frontend": issue(func(r *statepb.Record) { r.Kind = statepb.Kind_KIND_OWN }),
		"long reason":                          ledger.SetEpoch(ledgertest.Hash(1), 1, strings.Repeat("a", 201)),
		"newline in reason":                    ledger.SetEpoch(ledgertest.Hash(1), 1, "a\nb"),
		"invalid UTF-8 in reason":              ledger.SetEpoch(ledgertest.Hash(1), 1, "\xff"),
	} {
		t.Run(name, func(t *testing.T) { checkRefused(t, s, 1, cmd, ledger.ErrInvalid) })
	}
	applyAll(t, ledger.PutFrontend(strings.Repeat("a", 64), ledgertest.Hash(1), ledger.Roles{}), ledger.PutFrontend("a.-_09z", ledgertest.Hash(1), ledger.Roles{}),
		ledger.ReportPool("a.-_09z", ledger.Pool{Leases: ledgertest.Leases(18)}), ledger.Issue(ledgertest.Hash(1), ledgertest.Records(1, 257)...))
}

func TestStateLimits(t *testing.T) {
	s := ledger.New()
	var err error
	for i := range ledger.MaxFrontends {
		if s, _, err = s.Apply(1, ledger.PutFrontend(fmt.Sprint(i), ledgertest.Hash(1), ledger.Roles{})); err != nil {
			t.Fatal(err)
		}
	}
	checkRefused(t, s, 1, ledger.PutFrontend("more", ledgertest.Hash(1), ledger.Roles{}), ledger.ErrInvalid)
	for i := 1; i < ledger.MaxDestinations; i++ {
		if s, _, err = s.Apply(1, ledger.Issue(ledgertest.Hash(i+1), ledgertest.Record(1, ""))); err != nil {
			t.Fatal(err)
		}
	}
	checkRefused(t, s, 1, ledger.Issue(ledgertest.Hash(0), ledgertest.Record(1, "")), ledger.ErrInvalid)
	checkRefused(t, s, 1, ledger.SetEpoch(ledgertest.Hash(0), 1, ""), ledger.ErrInvalid)
	fillToLimits(t, s)
	b, err := s.Encode()
	if err != nil || len(b) > 2<<20 {
		t.Errorf("snapshot of a full state has %d bytes, err %v; want at most 2 MiB", len(b), err)
	}
}

// fillToLimits fills s up to its limits.
func fillToLimits(t *testing.T, s *ledger.State) {
	t.Helper()
	long := strings.Repeat("n", ledger.MaxNameLength)
	for name, f := range maps.Clone(s.Frontends) {
		delete(s.Frontends, name)
		f.Name = (name + long)[:ledger.MaxNameLength]
		f.Pool = ledger.Pool{Up: true, Leases: ledgertest.Leases(ledger.MaxPoolLeases)}
		s.Frontends[f.Name] = f
	}
	for h, d := range s.Destinations {
		d.Epoch, d.EpochReason, d.Policy = 1<<63, strings.Repeat("r", ledger.MaxReasonLength), &ledgertest.FullPolicy
		s.Destinations[h] = d
	}
	d := s.Destination(ledgertest.Hash(1))
	d.Own = map[string]ledger.Record{}
	for name := range s.Frontends {
		d.Own[name] = ledgertest.Record(1<<62, name)
	}
	d.Delegations = map[string]ledger.Delegation{}
	for i := range ledger.MaxDelegations {
		name := (fmt.Sprint(i) + long)[:ledger.MaxNameLength]
		d.Delegations[name] = ledger.Delegation{Backend: name, Key: make([]byte, 132), SigType: 0xffff, Expires: 1 << 31}
	}
	for i := range ledger.MaxInvites {
		id := (fmt.Sprint(i) + long)[:ledger.MaxNameLength]
		s.Invites[id] = ledger.Invite{ID: id, Role: ledger.RoleBalancer, Name: long, Voter: true, Expires: 1 << 31}
	}
	s.Destinations[ledgertest.Hash(1)] = d
}

func TestNext(t *testing.T) {
	now := time.Unix(1_700_000_000, 999)
	for _, c := range []struct {
		last      uint32
		published uint32
	}{
		{0, 1_700_000_000},
		{1_699_999_999, 1_700_000_000},
		{1_700_000_000, 1_700_000_001},
		{1_700_000_300, 1_700_000_301},
	} {
		seq, published := ledger.Destination{LastSeq: 4, LastPublished: c.last}.Next(now)
		if seq != 5 || published != c.published {
			t.Errorf("last published %d: Next = %d, %d; want 5, %d", c.last, seq, published, c.published)
		}
	}
}

func TestGeneration(t *testing.T) {
	s := applyAll(t, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(1, "")))
	s, _, err := s.Apply(9, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, "")))
	if err != nil {
		t.Fatal(err)
	}
	checkRefused(t, s, 3, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, "")), ledger.ErrStale)
	s, _, err = s.Apply(3, ledger.SetGeneration(1_700_000_000_000))
	if err != nil || s.Generation != 1_700_000_000_000 || s.Version != 2 {
		t.Fatalf("after SetGeneration: generation %d, version %d, err %v; want the new generation, 2, nil", s.Generation, s.Version, err)
	}
	checkRefused(t, s, 3, ledger.SetGeneration(1_700_000_000_000), ledger.ErrStale)
	checkRefused(t, s, 3, ledger.SetGeneration(0), ledger.ErrStale)
	checkRefused(t, s, 3, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(2, "")), ledger.ErrStale) // seq and published time carry over to the new generation
	if s, _, err = s.Apply(3, ledger.Issue(ledgertest.Hash(1), ledgertest.Record(3, ""))); err != nil || s.Destination(ledgertest.Hash(1)).LastTerm != 3 {
		t.Errorf("earlier term in a new generation: err %v, Destination %+v; want it accepted", err, s.Destination(ledgertest.Hash(1)))
	}
}

func TestPolicy(t *testing.T) {
	s := applyAll(t, ledger.PutPolicy(ledgertest.Hash(1), ledgertest.FullPolicy))
	if p := s.Destination(ledgertest.Hash(1)).Policy; p == nil || *p != ledgertest.FullPolicy {
		t.Errorf("policy = %+v, want FullPolicy", p)
	}
	later, _, err := s.Apply(1, ledger.PutPolicy(ledgertest.Hash(1), ledger.Policy{}))
	if err != nil || *later.Destination(ledgertest.Hash(1)).Policy != (ledger.Policy{}) || *s.Destination(ledgertest.Hash(1)).Policy != ledgertest.FullPolicy {
		t.Errorf("new policy = %+v, err %v, old state's policy = %+v; want empty, nil and FullPolicy", later.Destination(ledgertest.Hash(1)).Policy, err, s.Destination(ledgertest.Hash(1)).Policy)
	}
	for name, bad := range map[string]ledger.Policy{
		"17 tunnels":                   {Tunnels: 17},
		"9 hops":                       {Hops: 9},
		"-2 hops":                      {Hops: -2},
		"lifetime of 661 s":            {MergedLife: 661 * time.Second},
		"negative lifetime":            {OwnLife: -time.Second},
		"per-router refresh of 661 s":  {OwnRefresh: 661 * time.Second},
		"published refresh of 661 s":   {MergedRefresh: 661 * time.Second},
		"drain limit of 11 years":      {DrainLimit: 11 * 365 * 24 * time.Hour},
		"negative delegation lifetime": {DelegationLife: -1e6},
		"long rotation":                {Rotation: strings.Repeat("a", 17)},
		"bad rotation":                 {Rotation: "After Hello"},
	} {
		t.Run(name, func(t *testing.T) {
			checkRefused(t, s, 1, ledger.PutPolicy(ledgertest.Hash(1), bad), ledger.ErrInvalid)
		})
	}
	checkRefused(t, s, 1, &statepb.Command{Version: 2, Op: &statepb.Command_PutPolicy{
		PutPolicy: &statepb.PutPolicy{DestinationHash: make([]byte, 32)}}}, ledger.ErrInvalid)
}

func TestDelegations(t *testing.T) {
	second := ledgertest.Delegation("b")
	second.Key, second.Expires = []byte(strings.Repeat("x", 132)), second.Expires+1
	s := applyAll(t, ledger.Delegate(ledgertest.Hash(1), ledgertest.Delegation("a")), ledger.Delegate(ledgertest.Hash(1), ledgertest.Delegation("b")), ledger.Delegate(ledgertest.Hash(1), second))
	d := s.Destination(ledgertest.Hash(1)).Delegations
	if len(d) != 2 || string(d["b"].Key) != string(second.Key) || d["b"].Expires != second.Expires || d["a"].SigType != 7 {
		t.Errorf("delegations = %+v, want a and the second delegation of b", d)
	}
	removed, _, err := s.Apply(1, ledger.RemoveDelegation(ledgertest.Hash(1), "a"))
	if err != nil || len(removed.Destination(ledgertest.Hash(1)).Delegations) != 1 || len(s.Destination(ledgertest.Hash(1)).Delegations) != 2 {
		t.Errorf("after RemoveDelegation: %+v, err %v; old state: %+v; want 1 delegation, and still 2 in the old state", removed.Destination(ledgertest.Hash(1)), err, s.Destination(ledgertest.Hash(1)))
	}
	if _, _, err := removed.Apply(1, ledger.RemoveDelegation(ledgertest.Hash(5), "a")); err != nil {
		t.Errorf("removing an unknown delegation: %v, want nil", err)
	}
	short, long, noExpiry, badName := ledgertest.Delegation("a"), ledgertest.Delegation("a"), ledgertest.Delegation("a"), ledgertest.Delegation("A")
	short.Key, long.Key, noExpiry.Expires = short.Key[1:], make([]byte, 133), 0
	for name, bad := range map[string]ledger.Delegation{"short key": short, "long key": long, "no expiry": noExpiry, "bad name": badName} {
		t.Run(name, func(t *testing.T) { checkRefused(t, s, 1, ledger.Delegate(ledgertest.Hash(1), bad), ledger.ErrInvalid) })
	}
	for i := 2; i < ledger.MaxDelegations; i++ {
		s, _, _ = s.Apply(1, ledger.Delegate(ledgertest.Hash(i%3), ledgertest.Delegation(fmt.Sprint(i))))
	}
	checkRefused(t, s, 1, ledger.Delegate(ledgertest.Hash(1), ledgertest.Delegation("more")), ledger.ErrInvalid)
	if _, _, err := s.Apply(1, ledger.Delegate(ledgertest.Hash(1), ledgertest.Delegation("a"))); err != nil {
		t.Errorf("replacing a delegation in a full state: %v, want nil", err)
	}
}

func TestInvites(t *testing.T) {
	end := time.Unix(1_700_000_100, 0)
	s := applyAll(t, ledger.PutInvite(ledgertest.Invite("a"), ledgertest.InviteTime), ledger.PutInvite(ledgertest.Invite("b"), ledgertest.InviteTime), ledger.PutInvite(ledgertest.Invite("b"), ledgertest.InviteTime))
	if s.Invites["a"] != ledgertest.Invite("a") || len(s.Invites) != 2 {
		t.Errorf("invites = %+v, want a and b", s.Invites)
	}
	used, _, err := s.Apply(1, ledger.UseInvite("a", end))
	if err != nil || len(used.Invites) != 1 || len(s.Invites) != 2 {
		t.Errorf("UseInvite in its last second: err %v, invites %+v, old state's invites %+v; want nil, 1 and 2 invites", err, used.Invites, s.Invites)
	}
	checkRefused(t, used, 1, ledger.UseInvite("a", end), ledger.ErrUnknownInvite)
	checkRefused(t, s, 1, ledger.UseInvite("a", end.Add(time.Second)), ledger.ErrInviteExpired)
	checkRefused(t, used, 1, ledger.RemoveInvite("a"), ledger.ErrUnknownInvite)
	if removed, _, err := used.Apply(1, ledger.RemoveInvite("b")); err != nil || len(removed.Invites) != 0 {
		t.Errorf("RemoveInvite: err %v, invites %+v; want nil and none", err, removed.Invites)
	}
	other := ledgertest.Invite("b")
	other.Voter = false
	checkRefused(t, s, 1, ledger.PutInvite(other, ledgertest.InviteTime), ledger.ErrInvalid)
	other.ID, other.Expires = "c", other.Expires+1
	later, _, err := s.Apply(1, ledger.PutInvite(other, end.Add(time.Second)))
	if err != nil || len(later.Invites) != 1 || later.Invites["c"] != other {
		t.Errorf("invites = %+v, err %v; want the expired ones dropped", later.Invites, err)
	}
}

func TestInviteLimits(t *testing.T) {
	s := ledger.New()
	edit := func(f func(*ledger.Invite)) *statepb.Command {
		i := ledgertest.Invite("x")
		f(&i)
		return ledger.PutInvite(i, ledgertest.InviteTime)
	}
	for name, cmd := range map[string]*statepb.Command{
		"no ID":     edit(func(i *ledger.Invite) { i.ID = "" }),
		"bad role":  edit(func(i *ledger.Invite) { i.Role = "king" }),
		"bad name":  edit(func(i *ledger.Invite) { i.Name = "A b" }),
		"no expiry": edit(func(i *ledger.Invite) { i.Expires = 0 }),
		"short digest": {Version: 2, Op: &statepb.Command_PutInvite{PutInvite: &statepb.PutInvite{
			Invite: &statepb.Invite{Id: "x", Role: ledger.RoleBalancer, ExpiresUnix: 1, SecretDigest: []byte("x")}}}},
	} {
		t.Run(name, func(t *testing.T) { checkRefused(t, s, 1, cmd, ledger.ErrInvalid) })
	}
	for i := range ledger.MaxInvites {
		s, _, _ = s.Apply(1, ledger.PutInvite(ledgertest.Invite(fmt.Sprint(i)), ledgertest.InviteTime))
	}
	checkRefused(t, s, 1, ledger.PutInvite(ledgertest.Invite("more"), ledgertest.InviteTime), ledger.ErrInvalid)
	if _, err := ledger.Decode(ledgertest.Encode(t, s)); err != nil {
		t.Error(err)
	}
}

// TestRefugeIsRefused checks that a standby router cannot have another role, and that a version 1
// state cannot contain one.
func TestRefugeIsRefused(t *testing.T) {
	for name, roles := range map[string]ledger.Roles{"member": {Refuge: true, Member: true}, "publisher": {Refuge: true, Publisher: true}} {
		t.Run(name, func(t *testing.T) {
			checkRefused(t, ledger.New(), 1, ledger.PutFrontend("a", ledgertest.Hash(1), roles), ledger.ErrInvalid)
		})
	}
	s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{Refuge: true}))
	if s.Version != 2 || s.Frontends["a"].Roles != (ledger.Roles{Refuge: true}) {
		t.Errorf("state = %+v, want version 2 with a standby router", s)
	}
	s.Version = 1
	if _, err := ledger.Decode(ledgertest.Encode(t, s)); !errors.Is(err, ledger.ErrInvalid) {
		t.Errorf("decoding a version 1 snapshot with a standby router: %v, want ErrInvalid", err)
	}
}

// TestOperationsOfVersion2NeedIt checks that operations of version 2 are refused in a command of
// version 1.
func TestOperationsOfVersion2NeedIt(t *testing.T) {
	for _, cmd := range ledgertest.Commands2() {
		old := &statepb.Command{Version: 1, Op: cmd.GetOp()}
		if cmd.GetVersion() == 2 {
			checkRefused(t, ledger.New(), 1, old, ledger.ErrInvalid)
		}
	}
	if s := applyAll(t, ledger.PutFrontend("a", ledgertest.Hash(1), ledger.Roles{})); s.Version != 1 {
		t.Errorf("state version after a version 1 command = %d, want 1", s.Version)
	}
}
