package oneleaserouters

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/testkit"
)

const (
	userCount = 5
	// forumAccount and forumPassword are shared by all users, who each have a session of their own.
	forumAccount, forumPassword = "reader", "for-this-test-only"
	// forumRequest is how a server's log shows the page that needs a login.
	forumRequest = "GET /admin/ "
)

// applicationUsers are visitors who each read a forum and chat in one IRC channel.
type applicationUsers struct {
	t       *testing.T
	running sync.WaitGroup

	mu sync.Mutex
	// heard holds when the last message from one user to another was sent, and served when each user
	// last requested a page that arrived.
	heard    map[[2]int]time.Time
	served   map[int]time.Time
	requests int
	failures []error
}

// startUsers gives each user a Destination on the router. They stop when ctx is canceled.
func startUsers(ctx context.Context, t *testing.T, r *i2pd.Router, forum, chat i2p.Destination) *applicationUsers {
	u := &applicationUsers{t: t, heard: map[[2]int]time.Time{}, served: map[int]time.Time{}}
	for user := range userCount {
		u.running.Go(func() {
			streams, err := r.OpenStreams(ctx, i2pd.StreamOptions{Unpublished: true})
			if err != nil {
				t.Errorf("user %d: %v", user, err)
				return
			}
			context.AfterFunc(ctx, func() { streams.Close() })
			u.running.Go(func() { u.browse(ctx, user, streams, forum) })
			for attempt := 0; retry.Sleep(ctx, 500*time.Millisecond); attempt++ {
				u.chat(ctx, user, fmt.Sprintf("u%d_%d", user, attempt), streams, chat)
			}
		})
	}
	return u
}

// browse logs in once, and then requests a page every two seconds, over a kept connection.
func (u *applicationUsers) browse(ctx context.Context, user int, streams *samclient.Streams, forum i2p.Destination) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return streams.Dial(ctx, forum.Base64()) }
	client := &http.Client{Transport: &http.Transport{DialContext: dial}, Jar: testkit.Must(cookiejar.New(nil)), Timeout: pageTimeout}
	defer client.CloseIdleConnections()
	admin := "http://" + forum.Base32() + "/admin/"
	for logIn(client, admin+"login/?next=/admin/") != nil && retry.Sleep(ctx, time.Second) {
	}
	for retry.Sleep(ctx, 2*time.Second) {
		requested := time.Now()
		page, err := readPage(client.Get(admin))
		if err == nil && !strings.Contains(page, "Log out") {
			u.t.Errorf("user %d was logged out", user)
			return
		}
		u.mu.Lock()
		u.requests++
		if err == nil {
			u.served[user] = requested
		} else {
			u.failures = append(u.failures, fmt.Errorf("user %d at %s: %w", user, requested.Format(time.TimeOnly), err))
		}
		u.mu.Unlock()
	}
}

func readPage(response *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return string(page), err
}

var csrfToken = regexp.MustCompile(`name="csrfmiddlewaretoken" value="([^"]+)"`)

func logIn(client *http.Client, address string) error {
	form, err := readPage(client.Get(address))
	token := csrfToken.FindStringSubmatch(form)
	if token == nil { // an earlier attempt may have succeeded
		return err
	}
	_, err = readPage(client.PostForm(address, url.Values{"username": {forumAccount}, "password": {forumPassword}, "csrfmiddlewaretoken": {token[1]}}))
	return err
}

// chat joins the channel and speaks every second, until the connection fails. Like most IRC clients,
// it would wait for minutes on a server that has fallen silent.
func (u *applicationUsers) chat(ctx context.Context, user int, nick string, streams *samclient.Streams, site i2p.Destination) {
	dialCtx, stop := context.WithTimeout(ctx, 5*time.Second)
	conn, err := streams.Dial(dialCtx, site.Base64())
	stop()
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	// i2pd reports a stream as open before the site has answered.
	unanswered := time.AfterFunc(5*time.Second, cancel)
	defer unanswered.Stop()
	fmt.Fprintf(conn, "NICK %s\r\nUSER user 0 * :User\r\n", nick)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		unanswered.Stop()
		switch words := strings.Fields(lines.Text()); {
		case len(words) == 2 && words[0] == "PING":
			fmt.Fprintf(conn, "PONG %s\r\n", words[1])
		case len(words) > 1 && words[1] == "001":
			io.WriteString(conn, "JOIN #room\r\n")
			u.running.Go(func() {
				for retry.Sleep(ctx, time.Second) {
					fmt.Fprintf(conn, "PRIVMSG #room :from %d %d\r\n", user, time.Now().UnixMilli())
				}
			})
		case len(words) == 6 && words[1] == "PRIVMSG":
			u.mu.Lock()
			u.heard[[2]int{testkit.Must(strconv.Atoi(words[4])), user}] = time.UnixMilli(testkit.Must(strconv.ParseInt(words[5], 10, 64)))
			u.mu.Unlock()
		}
	}
}

// awaitRoom waits until every user has heard every other speak after an event.
func (u *applicationUsers) awaitRoom(event string, at time.Time, limit time.Duration) {
	u.t.Helper()
	u.await("all users met in one room", event, at, limit, func() bool { return countAfter(u.heard, at) == userCount*(userCount-1) })
}

// awaitPages waits until every user has received a page that was requested after an event.
func (u *applicationUsers) awaitPages(event string, at time.Time, limit time.Duration) {
	u.t.Helper()
	u.await("all users had a page", event, at, limit, func() bool { return countAfter(u.served, at) == userCount })
}

func (u *applicationUsers) await(what, event string, at time.Time, limit time.Duration, doneLocked func() bool) {
	u.t.Helper()
	testkit.Within(u.t, 3*time.Minute, what+" after "+event, func() bool {
		time.Sleep(100 * time.Millisecond)
		u.mu.Lock()
		defer u.mu.Unlock()
		return doneLocked()
	})
	took := time.Since(at).Round(time.Second / 10)
	u.t.Logf("%s %v after %s", what, took, event)
	if took > limit {
		u.t.Errorf("want that within %v", limit)
	}
}

func countAfter[K comparable](times map[K]time.Time, start time.Time) (n int) {
	for _, t := range times {
		if t.After(start) {
			n++
		}
	}
	return n
}

// takeFailures returns the requests that have failed since the last call, and the number of all.
func (u *applicationUsers) takeFailures() (failures []error, requests int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	failures, requests = u.failures, u.requests
	u.failures, u.requests = nil, 0
	return failures, requests
}
