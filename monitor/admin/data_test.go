package admin

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// withData returns the Snapshot of machine east, whose site has data.
func withData(data *controlpb.Data, machines ...Machine) *Snapshot {
	s := healthy("main")
	site := Site{Address: "main.b32.i2p", State: SiteServing, Owner: data.GetChosen(), Data: data}
	s.Cluster = &Cluster{Self: "east", Leader: "east", Sites: []Site{site}, Machines: machines}
	return s
}

func TestEventsOfData(t *testing.T) {
	move := func(id uint64, from, to, failure string) *controlpb.DataMove {
		return &controlpb.DataMove{Id: id, From: from, To: to, Error: failure}
	}
	l := newTimeline(t)
	for i, data := range []*controlpb.Data{
		{Chosen: "east", BackupUnix: new(l.second(-100).Unix())},
		{Chosen: "east", Move: move(1, "east", "west", "")},
		{Chosen: "east", Move: move(2, "east", "north", ""), EndedMove: move(1, "east", "west", "no room")},
		{Chosen: "north", EndedMove: move(2, "east", "north", "")},
		{Chosen: "north", Move: move(3, "north", "west", "")},
		{Chosen: "north"},
		{Chosen: "north", Replicated: true, State: controlpb.Data_STATE_UNHELD},
		{Chosen: "west", Replicated: true},
		{Chosen: "east", MoveReason: "west was replaced by a command"},
		{Chosen: "east", BackupUnix: new(l.second(9).Unix())},
	} {
		l.at(i+1, withData(data))
	}
	l.want(
		"0 : Onelease started",
		"1 main: The site is served",
		"2-3 main: Moving from east to west",
		"3 main: The move from east to west failed: no room",
		"3-4 main: Moving from east to north",
		"4 main: Moved from east to north",
		"5-6 main: Moving from north to west",
		"6 main: The move from north to west failed: the leader has changed",
		"8 main: Takeover by west from north",
		"9 main: The data is now on east instead of west: west was replaced by a command",
		"10 main: The data was backed up",
	)
}

func TestNoEventPrecedesTheStart(t *testing.T) {
	l := newTimeline(t)
	long := l.start.Add(-time.Hour)
	s := withData(nil, Machine{Name: "west", Down: true, LastContact: long, Problems: []Problem{{}}})
	s.Cluster.Sites[0] = Site{Address: "main.b32.i2p", State: SiteUnknown, Expired: long}
	s.Cluster.Leader = ""
	s.Note(long, Warn, "notes exited")
	l.at(1, s)

	for _, e := range l.watcher.events() {
		if e.At.Before(l.start) {
			t.Errorf("event %+v is dated before the start at %v", e, l.start)
		}
	}
	l.at(2, withData(nil))
	for _, e := range l.watcher.events() {
		if e.Severity == Bad {
			t.Errorf("the stored expiry has left the outage %+v", e)
		}
	}
}

func TestJoinIsNoProblem(t *testing.T) {
	east, joining := Machine{Name: "east"}, Machine{Name: "west", Problems: []Problem{{Text: "no router responds"}}}
	l := newTimeline(t)
	l.at(1, withData(nil, east))
	l.during(10, 30, withData(nil, east, joining))
	l.at(30, withData(nil, east, Machine{Name: "west"}))
	l.during(100, 110, withData(nil, east, joining))
	l.want("0 : Onelease started", "1 main: The site is served", "10 : Machine west joined", "100- : Machine west has a problem: no router responds")
}
