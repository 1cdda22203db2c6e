package raftstate_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A leader commits a LeaseSet's numbers before it signs, so nobody can use them again. This Store has no
// Transport, and is therefore a cluster of one.
func Example() {
	store, err := raftstate.Open(raftstate.Config{ID: "east", InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	ctx := context.Background()
	<-store.LeaderCh() // a cluster of one elects itself
	if err := store.Barrier(ctx); err != nil {
		log.Fatal(err)
	}

	site := i2p.Hash{1}
	seq, published := store.State().Destination(site).Next(time.Now())
	issue := ledger.Issue(site, ledger.Record{Seq: seq, Published: published, Expires: published + 600})
	if _, err := store.Apply(ctx, issue); err != nil {
		log.Fatal(err)
	}
	fmt.Println("may sign LeaseSet", seq)

	_, err = store.Apply(ctx, issue)
	fmt.Println("refused the second time:", errors.Is(err, ledger.ErrStale))
	// Output:
	// may sign LeaseSet 1
	// refused the second time: true
}
