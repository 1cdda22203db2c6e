package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A site moves to other routers by starting a second process, whose Config.Replaces is the
// directory of the first. The new process sends these requests to the old process's control socket:
//
//	GET /site              reports the Destination, and whether the old process still publishes it
//	POST /retire/SECONDS   stops the old process from publishing. SECONDS is the date of the new
//	                       process's next LeaseSet; the response has that date or a later one
//
// A private site reports its b33 address as the Destination.

// retireTimeout bounds a request to the replaced site.
const retireTimeout = 2 * time.Second

// A predecessorSite is the site that this process takes over. Its process may have exited.
type predecessorSite struct {
	dir         string // its state directory
	successor   string // the state directory of this process's site
	control     string // its process's control socket
	query       string // selects the site in requests
	destination i2p.Hash
	keys        *i2p.Keys
	log         *slog.Logger

	mu      sync.Mutex
	last    time.Time // date of its last LeaseSet
	retired bool
	exited  bool
}

// openPredecessor finds the named site in another process's directory. That site must
// have the given keys.
func (s *Site) openPredecessor(dir, name string, keys *i2p.Keys) (*predecessorSite, error) {
	destination := keys.Destination.Hash()
	r := &predecessorSite{
		dir:         SiteDir(dir, name),
		successor:   s.dir,
		control:     backendprocess.ControlPath(dir),
		query:       "?site=" + cmp.Or(name, MainSite),
		destination: destination,
		keys:        keys,
		log:         s.log,
	}
	if _, err := os.Stat(r.dir); err != nil {
		return nil, userfile.Mistake(fmt.Errorf("--replaces: %w: name the directory of the running site, or omit the flag if that site is gone", err))
	}
	ctx, cancel := context.WithTimeout(context.Background(), retireTimeout)
	defer cancel()
	site, err := r.fetchStatus(ctx)
	switch {
	case errors.Is(err, backendprocess.ErrNotRunning):
		return r, r.readState()
	case err != nil:
		return nil, fmt.Errorf("--replaces %s: %w", r.dir, err)
	case site.Backend.Destination != destination.Base32():
		return nil, r.wrongKeysError()
	}
	return r, nil
}

func (r *predecessorSite) fetchStatus(ctx context.Context) (s Status, err error) {
	err = backendprocess.Command(ctx, r.control, http.MethodGet, "/site"+r.query, &s)
	return s, notRunningIfRemoved(err)
}

// notRunningIfRemoved wraps err in backendprocess.ErrNotRunning if the site was removed from its process,
// so that callers treat the site as if the process had exited.
func notRunningIfRemoved(err error) error {
	if err != nil && strings.HasPrefix(err.Error(), errNoSite.Error()) {
		return fmt.Errorf("%w: %w", backendprocess.ErrNotRunning, err)
	}
	return err
}

func (r *predecessorSite) wrongKeysError() error {
	return userfile.Mistake(fmt.Errorf("--replaces %s: that site is not %s, whose keys are here: give its keys with --keys", r.dir, r.destination.Base32()))
}

// readState reads the date of the last LeaseSet of a site that is not running. That site cannot
// start while this process has its directory open.
func (r *predecessorSite) readState() error {
	store, err := solo.Open(r.dir)
	if errors.Is(err, ledger.ErrLocked) {
		return fmt.Errorf("--replaces %s: a process has the directory open but does not respond at %s: stop it, or move its control socket there", r.dir, r.control)
	}
	if err != nil {
		return fmt.Errorf("--replaces %s: %w", r.dir, err)
	}
	defer store.Close()
	last, known := store.State().Destinations[r.destination]
	if !known && len(store.State().Destinations) > 0 {
		return r.wrongKeysError()
	}
	r.last = time.Unix(int64(last.LastPublished), 0)
	r.exited = true
	r.log.Info("replaced site is not running", "dir", r.dir, "hint", "--replaces can be omitted from now on")
	return nil
}

// Publishes implements onelease.Predecessor.
func (r *predecessorSite) Publishes(ctx context.Context) (bool, error) {
	site, err := r.fetchStatus(ctx)
	if errors.Is(err, backendprocess.ErrNotRunning) {
		return false, nil
	}
	return site.Retired == nil, err
}

// Retire implements onelease.Predecessor.
func (r *predecessorSite) Retire(ctx context.Context, published time.Time) (time.Time, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, retireTimeout)
	defer cancel()
	var answer retireResponse
	err := backendprocess.Command(ctx, r.control, http.MethodPost, "/retire/"+strconv.FormatInt(published.Unix(), 10)+r.query, &answer)
	switch err = notRunningIfRemoved(err); {
	case errors.Is(err, backendprocess.ErrNotRunning):
		if !r.exited {
			if err := r.readState(); err != nil {
				return published, err
			}
		}
		if next := r.last.Add(time.Second); published.Before(next) {
			published = next
		}
		r.markReplaced()
		return published, nil
	case err != nil:
		return published, err
	}
	if !r.retired {
		r.log.Info("replaced site stopped publishing, and serves its remaining visitors", "dir", r.dir)
	}
	r.retired = true
	r.exited = false
	r.last = time.Unix(answer.Published, 0)
	r.markReplaced()
	return r.last, nil
}

// markReplaced makes the predecessor continue this site's protections if it is started again.
func (r *predecessorSite) markReplaced() {
	if err := sitestate.MarkReplaced(r.dir, r.successor); err != nil {
		r.log.Warn("cannot mark the replaced site; if it starts again, it has its old clients and blocks", "err", err)
	}
}

type retireResponse struct {
	Published int64 `json:"published"` // seconds since 1970
}

// findPredecessor finds the site's predecessor in dir, the directory of Config.Replaces. A [[site]]
// whose keys and name are both unknown there is new, and has no predecessor.
func (s *Site) findPredecessor(dir string) error {
	if dir == "" {
		return nil
	}
	name, err := s.nameIn(dir)
	if err != nil {
		return fmt.Errorf("--replaces: %w", err)
	}
	if name != "" && userfile.Exists(dir) && !userfile.Exists(SiteDir(dir, name)) {
		return nil
	}

	r, err := s.predecessor(dir, name)
	if err == nil {
		s.replaces = r
		s.newKeys = false
		s.b32 = r.destination.Base32()
	}
	return err
}

// predecessor returns the site that s replaces. It copies generated keys from that site's
// directory, which will eventually be removed.
func (s *Site) predecessor(dir, name string) (*predecessorSite, error) {
	if s.keys != nil {
		return s.openPredecessor(dir, name, s.keys)
	}
	keys, err := i2p.ReadKeyFile(s.keysFile())
	if !errors.Is(err, fs.ErrNotExist) {
		if err != nil {
			return nil, err
		}
		return s.openPredecessor(dir, name, keys)
	}
	keys, err = i2p.ReadKeyFile(filepath.Join(SiteDir(dir, name), onelease.KeysFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, userfile.Mistake(fmt.Errorf("--replaces %s: no keys found in that directory: give the site's keys with --keys", dir))
	}
	if err != nil {
		return nil, err
	}
	r, err := s.openPredecessor(dir, name, keys)
	if err == nil {
		err = makeDir(s.dir)
	}
	if err == nil {
		err = i2p.WriteKeyFile(s.keysFile(), keys, i2p.KeyBinary)
	}
	return r, err
}

// A Retirement is the state of a site whose LeaseSet another process publishes.
type Retirement struct {
	// Since is when the other process began publishing. Heard is when the last packet from a
	// visitor arrived. Ends is when the site stops unless another packet arrives.
	Since time.Time `json:"since"`
	Heard time.Time `json:"heard"`
	Ends  time.Time `json:"ends"`
}

// idleTimeout is how long a retired site waits for visitors. It exceeds the ten-minute lifetime of
// both a LeaseSet and an idle session.
const idleTimeout = 11 * time.Minute

// A retirement tracks a site that another process has taken over. It begins with the first retire
// request.
type retirement struct {
	mu                sync.Mutex
	since, lastPacket time.Time
	messages          uint64        // the message count at lastPacket
	idle              chan struct{} // closed after no traffic for idleTimeout
}

// status returns the state of the retirement, or nil while the site publishes.
func (r *retirement) status() *Retirement {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.since.IsZero() {
		return nil
	}
	return &Retirement{r.since, r.lastPacket, r.lastPacket.Add(idleTimeout)}
}

// begin records that another process publishes the site, and reports whether this is the first such
// call.
func (r *retirement) begin(now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.since.IsZero() {
		return false
	}
	r.since = now
	r.lastPacket = now
	return true
}

// recordTraffic records the count of visitors' messages, and reports whether the site has been idle for
// idleTimeout.
func (r *retirement) recordTraffic(messages uint64, now time.Time) (idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if messages != r.messages {
		r.messages = messages
		r.lastPacket = now
	}
	return !r.since.IsZero() && now.Sub(r.lastPacket) >= idleTimeout
}

// retire serves POST /retire/SECONDS.
func (s *Site) retire(w http.ResponseWriter, r *http.Request) {
	seconds, err := strconv.ParseUint(r.PathValue("seconds"), 10, 32)
	if err != nil {
		backendprocess.Answer(w, nil, fmt.Errorf("retire: %w", err))
		return
	}
	if s.node == nil {
		backendprocess.Answer(w, nil, errors.New("a site in a cluster cannot be replaced: add the new routers to the cluster, and drain the old ones"))
		return
	}
	published, err := s.node.Retire(r.Context(), time.Unix(int64(seconds), 0))
	if err == nil && s.retirement.begin(time.Now()) {
		s.log.Info("site taken over by another process; serving the remaining visitors until idle", "destination", s.b32, "timeout", idleTimeout.String())
	}
	backendprocess.Answer(w, retireResponse{published.Unix()}, err)
}

// idleCheckInterval is how often a site checks for traffic.
const idleCheckInterval = 5 * time.Second

// watchVisitors closes s.retirement.idle once a retired site has no visitors left that it may serve. It returns
// early if ctx is canceled.
func (s *Site) watchVisitors(ctx context.Context) {
	ticker := time.NewTicker(idleCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}

		if auth := s.successorsNewAuth(); auth != "" {
			s.log.Info("successor is private; no longer serving public visitors")
			s.markKeyFiles(auth)
			close(s.retirement.idle)
			return
		}

		messages := uint64(0)
		for _, f := range s.state().Frontends {
			messages += f.PacketsIn
		}
		if s.retirement.recordTraffic(messages, time.Now()) {
			close(s.retirement.idle)
			return
		}
	}
}

// publishingChecks names the checks that have no meaning for a site that does not publish.
var publishingChecks = []string{"leaseset", "publication", "netdb", "publishers"}

// addCheck replaces the publishingChecks in snap with one check about the remaining visitors.
func (r *Retirement) addCheck(snap *admin.Snapshot, now time.Time) {
	if r == nil {
		return
	}
	snap.Checks = slices.DeleteFunc(snap.Checks, func(c admin.Check) bool { return slices.Contains(publishingChecks, c.Name) })
	quiet := now.Sub(r.Heard).Round(time.Second)
	snap.Advise("retired", true, fmt.Sprintf("another process has published the site since %s; the last visitor was seen %v ago; this site stops after %v without visitors, and can be stopped earlier if it is not needed",
		r.Since.UTC().Format(time.RFC3339), quiet, idleTimeout), "")
}

var _ onelease.Predecessor = (*predecessorSite)(nil)

// successorsNewAuth returns how the successor of a retired public site is private, or "".
func (s *Site) successorsNewAuth() blind.Auth {
	if s.retirement.status() == nil || s.storedAuth() != "" {
		return ""
	}
	latest, _ := sitestate.Stored{Dir: s.dir}.Latest(s.node.Destination().Hash()) // the next check reads it again
	return blind.Auth(latest.Privacy.Auth)
}
