package ownership

import (
	"fmt"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
)

func TestPacer(t *testing.T) {
	const session, position = 4, 5
	var p pacer
	now := time.Unix(1_800_000_000, 0)
	expect := func(what string, due []*clusterpb.SessionValue, want string) {
		t.Helper()
		var got []string
		for _, v := range due {
			got = append(got, string(v.GetValue()))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: sent %v, want %s", what, got, want)
		}
	}
	change := func(key uint64, value string) []*clusterpb.SessionValue {
		return p.admit([]*clusterpb.SessionValue{{Key: key, Value: []byte(value)}}, now)
	}

	expect("the first change", change(position, "a"), "[a]")
	expect("the second", change(position, "b"), "[]")
	expect("the third", change(position, "c"), "[]")
	expect("too early", p.release(now), "[]")
	now = now.Add(holdTime)
	expect("after the hold", p.release(now), "[c]")

	expect("another size", change(position, "dd"), "[dd]")
	expect("the same size", change(position, "ee"), "[]")
	expect("the session", change(session, "s"), "[s ee]")
	for range maxHeldChanges {
		expect("an upload", change(position, "ff"), "[]")
	}
	expect("too many changes", change(position, "gg"), "[gg]")

	expect("before a handover", change(position, "hh"), "[]")
	p.pausedUntil = now.Add(time.Second)
	expect("at a handover", p.release(now), "[hh]")
	expect("during a handover", change(position, "ii"), "[ii]")

	now = now.Add(time.Minute)
	expect("after a pause", p.release(now), "[]")
	if len(p.holds) > 0 {
		t.Errorf("%d holds remain, want none", len(p.holds))
	}
}
