package sambridge

import (
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/retry"
)

// authorize identifies the connection's user, and returns an error if the connection is not
// allowed. Even if no password is required, the password of an existing user must be correct.
func (c *conn) authorize(name, password string) error {
	required := !c.local || c.b.auth.Load()
	valid, admin, known := c.b.cfg.Users.checkCached(name, password)
	switch {
	case valid:
		c.user = name
		c.admin = admin
		return nil
	case !required && !known:
		return nil
	case required && name == "":
		c.b.stats.wrongPasswords.Add(1)
		return sam.Refusef(sam.ResultI2PError, "USER and PASSWORD required")
	}
	return c.authorizeUncached(name, password)
}

// authorizeUncached checks a password that is not cached. Only a few checks run concurrently, and
// logins are delayed if their source address has sent wrong passwords.
func (c *conn) authorizeUncached(name, password string) error {
	wait, ok := c.b.logins.begin(c.network, time.Now())
	if !ok {
		c.b.stats.wrongPasswords.Add(1)
		return sam.Refusef(sam.ResultI2PError, "too many logins from your address; wait a minute")
	}
	retry.Sleep(c.b.ctx, wait)
	admin, err := c.checkPassword(name, password)
	count := c.b.logins.finish(c.network, err != nil, time.Now())
	if err != nil {
		c.b.stats.wrongPasswords.Add(1)
		if count == warnAfter {
			c.b.log.Warn("many wrong passwords; throttling logins from this source", "source", c.network)
		}
		return sam.Refusef(sam.ResultI2PError, "Authorization failed")
	}
	c.user = name
	c.admin = admin
	return nil
}

// checkPassword waits for a free slot, and then checks a password. It checks the cache again first,
// because another connection may have verified the same password during the wait.
func (c *conn) checkPassword(name, password string) (admin bool, err error) {
	select {
	case c.b.checkSlots <- struct{}{}:
	case <-c.b.ctx.Done():
		return false, ErrPassword
	}
	defer func() { <-c.b.checkSlots }()
	if valid, admin, _ := c.b.cfg.Users.checkCached(name, password); valid {
		return admin, nil
	}
	return c.b.cfg.Users.check(name, password)
}

// warnAfter is the number of wrong passwords from one source address that triggers a warning in the
// log.
const warnAfter = 10

// maxChecks limits concurrent password checks: each uses a CPU for a tenth of a second.
const maxChecks = 2

// onAuth handles the AUTH commands. Administrators may use them, and so may all loopback clients as
// long as no password is required on the loopback.
func (c *conn) onAuth() error {
	if !c.admin && (!c.local || c.b.auth.Load()) {
		return c.reply(sam.KindAuthStatus, sam.Refusef(sam.ResultI2PError, "AUTH is for administrators: log in as one"))
	}
	name, password := c.Command.Value("USER"), c.Command.Value("PASSWORD")
	var err error
	switch c.Command.Kind {
	case sam.KindAuthEnable:
		err = c.enableAuth()
	case sam.KindAuthDisable:
		c.b.auth.Store(false)
	case sam.KindAuthAdd:
		err = c.addUser(name, password)
	case sam.KindAuthRemove:
		err = c.removeUser(name)
	case sam.KindAuthList:
		return c.listUsers()
	}
	return c.reply(sam.KindAuthStatus, err)
}

// enableAuth requires passwords from now on. It fails if there is no user, since that would lock
// out every client.
func (c *conn) enableAuth() error {
	if len(c.b.cfg.Users.Names()) == 0 {
		return sam.Refusef(sam.ResultI2PError, "there is no user yet: AUTH ADD one first")
	}
	c.b.auth.Store(true)
	return nil
}

func (c *conn) addUser(name, password string) error {
	if name == "" || password == "" {
		return sam.Refusef(sam.ResultI2PError, "USER and PASSWORD required")
	}
	c.b.checkSlots <- struct{}{}
	defer func() { <-c.b.checkSlots }()
	return c.b.cfg.Users.Add(name, password)
}

func (c *conn) removeUser(name string) error {
	if name == "" {
		return sam.Refusef(sam.ResultI2PError, "USER required")
	}
	return c.b.cfg.Users.Remove(name)
}

// listUsers replies with a USERS option that lists the user names, separated by spaces. The names
// are URL-escaped, since they may contain spaces. This command is not in the SAM specification.
func (c *conn) listUsers() error {
	names := c.b.cfg.Users.Names()
	for i := range names {
		names[i] = url.PathEscape(names[i])
	}
	return c.send(func(b []byte) []byte {
		b = sam.AppendResult(sam.AppendCommand(b, sam.KindAuthStatus), nil)
		return append(sam.AppendOption(b, "USERS", strings.Join(names, " ")), '\n')
	})
}

// A loginLimiter throttles logins by source address. After three consecutive wrong passwords, the
// source's next login is delayed by 200 ms. The delay doubles with each further wrong password, up
// to 10 s.
type loginLimiter struct {
	mu       sync.Mutex
	bySource map[string]loginRecord
}

type loginRecord struct {
	count   int       // consecutive wrong passwords
	pending int       // logins that are waiting or being checked
	next    time.Time // earliest time of the next login
}

const (
	failureDelay     = 100 * time.Millisecond
	maxDelay         = 10 * time.Second
	maxDoublings     = 7
	failureRetention = 10 * time.Minute
	maxSources       = 4096 // sources that are tracked
	maxPending       = 64   // concurrent logins per source
	maxLoginWait     = 30 * time.Second
	freeFailures     = 2 // allowance for typing errors
)

func (f *loginRecord) delay() time.Duration {
	if f.count <= freeFailures {
		return 0
	}
	return min(failureDelay<<min(f.count-freeFailures, maxDoublings), maxDelay)
}

// begin returns how long a login has to wait. It reports false if the source has too many pending
// logins. If it reports true, the caller must call finish.
func (f *loginLimiter) begin(source string, now time.Time) (wait time.Duration, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	record := f.bySource[source]
	if record.pending == 0 && now.Sub(record.next) > failureRetention {
		record = loginRecord{next: now}
	}
	wait = max(0, record.next.Sub(now))
	if wait > maxLoginWait || record.pending >= maxPending {
		return 0, false
	}
	if f.bySource == nil {
		f.bySource = map[string]loginRecord{}
	}
	if len(f.bySource) >= maxSources {
		f.evictLocked(now)
	}
	record.next = now.Add(wait + record.delay())
	record.pending++
	f.bySource[source] = record
	return wait, true
}

// finish records the result of a login, and returns the source's number of wrong passwords.
func (f *loginLimiter) finish(source string, wrong bool, now time.Time) (count int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	record := f.bySource[source]
	record.pending = max(0, record.pending-1)
	if wrong {
		record.count++
		if earliest := now.Add(record.delay()); record.next.Before(earliest) {
			record.next = earliest
		}
	}
	if record.count == 0 && record.pending == 0 {
		delete(f.bySource, source)
		return 0
	}
	f.bySource[source] = record
	return record.count
}

// evictLocked removes expired sources, or an arbitrary one if none has expired.
func (f *loginLimiter) evictLocked(now time.Time) {
	var victim string
	for source, record := range f.bySource {
		victim = source
		if now.Sub(record.next) > failureRetention {
			delete(f.bySource, source)
		}
	}
	if len(f.bySource) >= maxSources {
		delete(f.bySource, victim)
	}
}
