// Package visitors is a backend's side of "onelease visitors" and "onelease block" in a cluster. Like
// package reload, it asks the leader for orders, so the backend needs no open port.
//
//	visitors.Serve(ctx, search, backend)
//
// This package is unsupported: any release may change, move or delete it.
package visitors

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/syncs"
)

const (
	// PollInterval is how long the leader holds a request for which it has no order.
	PollInterval = 10 * time.Second
	// MaxListed is the largest number of visitors that a backend reports.
	MaxListed = 1000

	requestTimeout = 5 * time.Second
	maxRetryDelay  = 2 * time.Second
)

// A Backend is what the leader's orders apply to.
type Backend struct {
	Blocks    func() admission.Blocks
	SetBlocks func(admission.Blocks)
	// Confirmed is closed by Serve once the backend has a leader's blocks.
	Confirmed chan struct{}
	Busiest   func(n int) []streaming.Usage
}

// noDigest is the digest of no list of blocks, so a leader responds to it immediately, with its own list.
var noDigest = []byte{0}

// applyBlocks applies a leader's blocks.
func (b Backend) applyBlocks(blocks []*visitorpb.Block) {
	if !bytes.Equal(Digest(blocks), b.digest()) {
		b.SetBlocks(DecodeBlocks(blocks))
	}
	if !syncs.IsClosed(b.Confirmed) {
		close(b.Confirmed)
	}
}

func (b Backend) digest() []byte { return Digest(EncodeBlocks(b.Blocks())) }

// Serve carries out the leader's orders until ctx is canceled.
func Serve(ctx context.Context, search dialer.LeaderSearch, b Backend) {
	search.Run(ctx, func(balancer string) dialer.Attempt {
		leader, led := b.poll(ctx, search.Dialer, balancer)
		return dialer.Attempt{Redirect: leader, Led: led, MaxDelay: maxRetryDelay}
	})
}

func (b Backend) poll(ctx context.Context, d dialer.Dialer, balancer string) (leader string, led bool) {
	conn, err := d.Connect(balancer)
	if err != nil {
		return "", false
	}
	defer conn.Close()
	client := visitorpb.NewVisitorsClient(conn)
	report := new(visitorpb.Report)
	for ; ; led = true {
		report.BlocksDigest = noDigest
		if syncs.IsClosed(b.Confirmed) {
			report.BlocksDigest = b.digest()
		}
		request, cancel := context.WithTimeout(ctx, PollInterval+requestTimeout)
		order, err := client.Next(request, report)
		cancel()
		if err != nil || !order.GetLeads() {
			return order.GetLeaderAddress(), led
		}
		if order.GetReplacesBlocks() {
			b.applyBlocks(order.GetBlocks())
		}
		report = &visitorpb.Report{Query: order.GetQuery()}
		if order.GetQuery() == 0 {
			continue
		}
		for _, u := range b.Busiest(int(min(order.GetLimit(), MaxListed))) {
			report.Usage = append(report.Usage, &visitorpb.Usage{
				Visitor:  u.Peer[:],
				Streams:  uint32(u.Streams),
				Opened:   u.Opened,
				Refused:  u.Refused,
				BytesIn:  u.BytesIn,
				BytesOut: u.BytesOut,
			})
		}
	}
}

// DecodeUsage returns the usage in a backend's report.
func DecodeUsage(report *visitorpb.Report) (all []streaming.Usage) {
	for _, m := range report.GetUsage() {
		u := streaming.Usage{
			Streams:  int(m.GetStreams()),
			Opened:   m.GetOpened(),
			Refused:  m.GetRefused(),
			BytesIn:  m.GetBytesIn(),
			BytesOut: m.GetBytesOut(),
		}
		copy(u.Peer[:], m.GetVisitor())
		all = append(all, u)
	}
	return all
}

// EncodeBlocks returns blocks as messages, sorted by visitor.
func EncodeBlocks(blocks admission.Blocks) (all []*visitorpb.Block) {
	for _, visitor := range slices.SortedFunc(maps.Keys(blocks), func(a, b i2p.Hash) int { return bytes.Compare(a[:], b[:]) }) {
		m := &visitorpb.Block{Visitor: visitor[:]}
		if until := blocks[visitor]; !until.IsZero() {
			m.UntilUnix = uint32(until.Unix())
		}
		all = append(all, m)
	}
	return all
}

// DecodeBlocks is the inverse of EncodeBlocks.
func DecodeBlocks(all []*visitorpb.Block) admission.Blocks {
	blocks := admission.Blocks{}
	for _, m := range all {
		var visitor i2p.Hash
		copy(visitor[:], m.GetVisitor())
		blocks[visitor] = time.Time{}
		if until := m.GetUntilUnix(); until != 0 {
			blocks[visitor] = time.Unix(int64(until), 0)
		}
	}
	return blocks
}

// Digest returns Report.BlocksDigest for the result of EncodeBlocks.
func Digest(blocks []*visitorpb.Block) []byte {
	if len(blocks) == 0 {
		return nil
	}
	h := sha256.New()
	for _, m := range blocks {
		h.Write(m.GetVisitor())
		h.Write(binary.BigEndian.AppendUint32(nil, m.GetUntilUnix()))
	}
	return h.Sum(nil)
}
