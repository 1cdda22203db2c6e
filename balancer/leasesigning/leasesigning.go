// Package leasesigning dates, commits and signs the LeaseSets of one Destination for its leading balancer. It does not
// decide which LeaseSets exist or what they list: the planners in packages fleet and stock do that.
//
//	i := leasesigning.New(config, now)
//	i.Restart(generation, now) // for each leadership
//
//	i.TakeTurn()
//	signed, err := i.Issue(ctx, drafts, now) // then hand them out
//	i.EndTurn()
//
// Each LeaseSet is built, committed to the replicated state as {seq, published, digest}, and signed
// exactly as committed. The published date increases across all LeaseSets of the Destination, so that
// floodfills and visitors accept each as newer.
//
// This package is unsupported: any release may change, move or delete it.
package leasesigning

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// Store is the replicated state. Its methods are those of balancer.Store.
type Store interface {
	Apply(ctx context.Context, command *statepb.Command) (ledger.Result, error)
	State() *ledger.State
}

// Config configures an Issuer.
type Config struct {
	// These fields are as in balancer.Config. Keys and Store are required.
	Keys        *i2p.Keys
	Store       Store
	LeaseSet    i2p.Mapping
	Predecessor func(ctx context.Context, published time.Time) (time.Time, error)

	// Solo means that this is the only balancer. It affects only the advice in errors.
	Solo bool
	// Log is required.
	Log *slog.Logger
}

// An Issuer issues the LeaseSets of one Destination. It is safe for concurrent use.
//
// It never calls a planner. A planner may therefore hold its own lock while it calls any method that takes no
// context, except TakeTurn.
type Issuer struct {
	cfg  Config
	hash i2p.Hash
	turn syncs.Mutex // see TakeTurn

	mu            sync.Mutex // no other lock is taken while it is held
	clock         clock
	routers       map[string]Routers // by planner
	generation    uint64             // see Restart
	storeErr      error              // see StoreError
	successorDate time.Time          // date of the newest LeaseSet from another program; zero while this balancer publishes
	grantedDate   time.Time          // earliest date for the next published LeaseSet, granted by the Predecessor
}

// New returns an Issuer whose clock starts at now.
func New(cfg Config, now time.Time) *Issuer {
	return &Issuer{
		cfg:     cfg,
		hash:    cfg.Keys.Destination.Hash(),
		clock:   newClock(now),
		routers: map[string]Routers{},
	}
}

// Restart begins a leadership in the given generation of the state. The clock starts again at now, uncorrected.
func (i *Issuer) Restart(generation uint64, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()

	i.clock = newClock(now)
	i.generation = generation
}

// Generation returns the argument of the last Restart.
func (i *Issuer) Generation() uint64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.generation
}

// TakeTurn waits until nobody else issues LeaseSets. A planner has the turn from deciding on LeaseSets until it
// has handed them out, so whoever else has the turn knows that none is in progress.
func (i *Issuer) TakeTurn() { i.turn.Lock() }

// EndTurn ends the turn that TakeTurn began.
func (i *Issuer) EndTurn() { i.turn.Unlock() }

// Routers holds the facts about a planner's routers that affect dates.
type Routers struct {
	// Clocks holds how far the clocks that count are ahead of Steady; see CorrectClock.
	Clocks []time.Duration
	// KeepPublishing means that a serving router publishes every LeaseSet that it gets; see Retire.
	KeepPublishing bool
}

// SetRouters replaces the facts that the named planner has reported. The caller must not modify them afterwards.
func (i *Issuer) SetRouters(planner string, routers Routers) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.routers[planner] = routers
}

// Apply commits a command, and records whether the Store works.
func (i *Issuer) Apply(ctx context.Context, command *statepb.Command) (ledger.Result, error) {
	result, err := i.cfg.Store.Apply(ctx, command)
	if err == nil || (errors.Is(err, ledger.ErrUncertain) && ctx.Err() == nil) {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.storeErr = err
	}
	return result, err
}

// StoreError returns the error of the last commit, such as a full disk, or nil if it succeeded. No
// LeaseSet is signed without a commit.
func (i *Issuer) StoreError() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.storeErr
}

// Issued returns the Destination's committed state, which records its last LeaseSets.
func (i *Issuer) Issued() ledger.Destination {
	return i.cfg.Store.State().Destination(i.hash)
}

// ErrorCode returns the gRPC code for an error of Apply. It distinguishes invalid requests from those that may
// be retried.
func ErrorCode(err error) codes.Code {
	if errors.Is(err, ledger.ErrInvalid) {
		return codes.InvalidArgument
	}
	return codes.Unavailable
}
