package ownership

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/internal/ramfile"
)

// Every backend also writes its copies to a file in memory, so that the sessions survive a restart of all
// backends. Its next process is like a standby that was disconnected meanwhile.

// keptFormat names the format of the records, each of which is a clusterpb.Sessions.
const keptFormat = "sessions 1"

const (
	// The file is rewritten when it has doubled, and has grown by at least minKeptGrowth bytes.
	minKeptGrowth = 1 << 20
	// keepRetryInterval is the interval between attempts to write it after a failure.
	keepRetryInterval = 10 * time.Second
	// scrubDelay is how long after an appended change it is rewritten anyway, to remove the replaced values.
	scrubDelay = 10 * time.Minute
)

// keptCopies is that file. Client.mu guards it.
type keptCopies struct {
	file     *ramfile.File // nil if nothing is kept
	limit    int           // the size at which it is rewritten
	failedAt time.Time     // zero unless the last write has failed
	scrubber *time.Timer   // set while the file may have replaced values
}

// openKept takes over the copies of the previous process.
func (c *Client) openKept() {
	if c.config.Dir == "" {
		return
	}
	file, previous, err := ramfile.Open(c.config.Dir, keptFormat)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept.file = file
	c.noteKeepResultLocked(err)
	if len(previous.Records) > 1 {
		c.scrubLaterLocked()
	}

	var loaded copies
	for _, record := range previous.Records {
		var m clusterpb.Sessions
		if err := proto.Unmarshal(record, &m); err != nil {
			previous.Err = err
			break
		}
		loaded.apply(&m, c.lineage.id)
	}
	if previous.Err != nil {
		c.log.Info("starting without the previous process's sessions", "reason", previous.Err)
		return
	}
	c.copies = loaded
	c.lineage.generation = loaded.generation
	c.offerCopiesLocked()
}

func (c *Client) closeKept() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.scrubLocked()
	if c.kept.file != nil {
		c.kept.file.Close()
		c.kept.file = nil
	}
}

func (c *Client) scrubLaterLocked() {
	if c.kept.scrubber != nil {
		return
	}
	c.kept.scrubber = time.AfterFunc(scrubDelay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.scrubLocked()
	})
}

// scrubLocked removes the replaced values from the file, if it may have any.
func (c *Client) scrubLocked() {
	k := &c.kept
	if k.scrubber == nil {
		return
	}
	k.scrubber.Stop()
	k.scrubber = nil
	if k.file != nil && k.failedAt.IsZero() { // a failure has removed the file
		c.noteKeepResultLocked(k.rewrite(c.copies.all()))
	}
}

// applyLocked applies a batch of changes to the copies, and to their file.
func (c *Client) applyLocked(m *clusterpb.Sessions, lineage uint64) {
	continues := c.copies.lineage == lineage && c.copies.number == m.GetNumber()
	c.copies.apply(m, lineage)

	k := &c.kept
	if k.file == nil || time.Since(k.failedAt) < keepRetryInterval {
		return
	}
	// A full copy deletes values that the records alone do not name.
	if continues && !m.GetWhole() && k.file.Size() < k.limit {
		c.noteKeepResultLocked(k.append(m))
		c.scrubLaterLocked()
	} else {
		c.noteKeepResultLocked(k.rewrite(c.copies.all()))
	}
}

func (k *keptCopies) append(m *clusterpb.Sessions) error {
	record, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return k.file.Append(record)
}

func (k *keptCopies) rewrite(all *clusterpb.Sessions) error {
	record, err := proto.Marshal(all)
	if err != nil {
		return err
	}
	k.limit = 2*len(record) + minKeptGrowth
	return k.file.Replace(record)
}

func (c *Client) noteKeepResultLocked(err error) {
	if err == nil {
		c.kept.failedAt = time.Time{}
		return
	}
	if c.kept.failedAt.IsZero() {
		c.log.Warn("cannot keep sessions in memory; a restart of all backends will interrupt visitors", "err", err)
	}
	c.kept.failedAt = time.Now()
	c.kept.limit = 0
}
