package netdb

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// TestConfirmFloodfills checks that one floodfill cannot plant others, even by naming them repeatedly.
func TestConfirmFloodfills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 0)
		newFloodfill := func(known bool) *router { return n.add(t, newRouter(t, "XfR", time.Now()), known) }
		public, planted := newFloodfill(false), newFloodfill(false)
		newFloodfill(true).referTo(public)
		newFloodfill(true).referTo(public)
		newFloodfill(true).referTo(planted, planted, planted)

		confirmed := New(Config{Network: 99})
		client := NewClient(confirmed, n.client.expect, slog.New(slog.DiscardHandler))
		added, err := client.ConfirmFloodfills(t.Context(), n.db, n.route)
		if added != 1 || err != nil {
			t.Errorf("ConfirmFloodfills = %d, %v; want 1, nil", added, err)
		}
		if routers := confirmed.Routers(); len(routers) != 1 || routers[0].Hash() != public.info.Hash() {
			t.Errorf("the database has %d routers, want only the one that two floodfills named", len(routers))
		}
	})
}
