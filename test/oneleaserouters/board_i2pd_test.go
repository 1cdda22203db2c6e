package oneleaserouters

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/embedmodule"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestBoard builds examples/board as a module that fetches the library from a git URL, and runs it on
// three machines behind i2pd. Each machine loses power while a browser keeps posting with one login.
func TestBoard(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const port = "4471"
	module := embedmodule.Copy(t, "board")
	module.Run("go", "build", "-o", "board")
	database := fmt.Sprintf("host=%s user=board dbname=postgres sslmode=disable", startPostgres(t, "board"))
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}, Args: map[int][]string{9: httpProxy(port)}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	i2pd.Namespace(0).Shell(t, "nft add table ip board; nft add chain ip board edges '{ type filter hook output priority 0; }'")
	var machines []*machine
	for number := 31; number <= 33; number++ { // other tests have the lower numbers
		m := w.newMachine(number)
		m.args = []string{"env", "DATABASE_URL=" + database, filepath.Join(module.Dir, "board"), "-dir", m.dir, "-edge", m.edge.Dir(), "-address", m.address}
		// As in TestMachinesLosePower, the visitor must not build its own tunnels through the edges.
		i2pd.Namespace(0).Shell(t, "nft add rule ip board edges ip saddr %v ip daddr %v reject", w.net.Router(9).Addr().Addr(), m.edge.Addr().Addr())
		machines = append(machines, m)
	}
	first := machines[0]
	first.powerOn()
	first.awaitStatus("up is ready")
	token := testkit.Must(first.ns.Command(w.program, "cluster", "invite", "--dir", first.dir, "--role", "node", "--uses", "2").Output())
	for _, m := range machines[1:] {
		m.powerOn("-token-file", testkit.TempFile(t, "token", string(token), 0o600))
	}

	p := newPoster(t, port, testkit.Must(i2p.ReadKeyFile(filepath.Join(first.dir, onelease.KeysFile))).Destination)
	p.logIn()
	p.checkLiveFeed()
	ctx, cancel := context.WithCancel(t.Context())
	var posting sync.WaitGroup
	defer posting.Wait()
	defer cancel()
	for i, m := range machines {
		for _, other := range machines {
			other.awaitStatus("up is ready", "1 more failure", "3 of 3 are connected with a working router")
		}
		stop := p.keepPosting(ctx, &posting)
		p.awaitPosts(2)
		m.powerOff()
		t.Logf("%v lost power: five more posts took %v", m.up, p.awaitPosts(5).Round(time.Second/10))
		stop()
		if i < len(machines)-1 {
			m.powerOn()
		}
	}

	// The feed shows only the newest posts, so the test asks the database for all.
	psql := testkit.Must(filepath.Glob("/usr/lib/postgresql/*/bin/psql"))[0]
	stored := run(t, 0, psql, "--no-psqlrc", "--no-align", "--tuples-only", "--command", "SELECT author, body FROM posts", database)
	for n := range p.acknowledged.Load() {
		if got := strings.Count(stored, fmt.Sprintf("visitor|post %d\n", n)); got != 1 {
			t.Errorf("acknowledged post %d is stored %d times, want once", n, got)
		}
	}
	p.retry("the last post in the feed", func() error {
		_, err := p.readFeed(fmt.Sprintf("</b> post %d</p>", p.acknowledged.Load()-1), func() {})
		return err
	})
	t.Logf("%d posts were acknowledged, after %d failed attempts", p.acknowledged.Load(), p.failures.Load())
	p.expect("/logout", url.Values{"csrf": {p.csrf}}, http.StatusSeeOther, http.StatusForbidden) // if it is repeated
	p.expect("/posts", p.form("late", "after the logout"), http.StatusForbidden)
}

// A poster is a browser behind i2pd's HTTP proxy, which repeats a request that gets no response.
type poster struct {
	t                      *testing.T
	client                 *http.Client
	site, csrf             string
	acknowledged, failures atomic.Int64
}

func newPoster(t *testing.T, port string, dest i2p.Destination) *poster {
	client := behindProxy(port, "").client
	client.Jar, client.Timeout = testkit.Must(cookiejar.New(nil)), pageTimeout
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &poster{t: t, client: client, site: "http://" + dest.Base32()}
}

func (p *poster) retry(what string, attempt func() error) {
	p.t.Helper()
	var last error
	defer func() {
		if last != nil {
			p.t.Logf("last error: %v", last)
		}
	}()
	testkit.Within(p.t, 3*time.Minute, what, func() bool {
		time.Sleep(200 * time.Millisecond)
		last = attempt()
		return last == nil
	})
}

// send submits a form, and returns the board's status. The proxy's own responses are errors.
func (p *poster) send(path string, form url.Values) (status int, err error) {
	response, err := p.client.PostForm(p.site+path, form)
	if err != nil {
		return 0, err
	}
	response.Body.Close()
	if response.StatusCode >= http.StatusInternalServerError {
		return 0, errors.New(response.Status)
	}
	return response.StatusCode, nil
}

// expect submits a form until the board responds, and checks that the status is one of want.
func (p *poster) expect(path string, form url.Values, want ...int) {
	p.t.Helper()
	var status int
	p.retry("a response to "+path, func() (err error) {
		status, err = p.send(path, form)
		return err
	})
	if !slices.Contains(want, status) {
		p.t.Fatalf("POST %s %v: status %d, want %v", path, form, status, want)
	}
}

func (p *poster) form(key, body string) url.Values {
	return url.Values{"csrf": {p.csrf}, "key": {key}, "body": {body}}
}

func (p *poster) mustPost(key, body string) {
	p.t.Helper()
	p.expect("/posts", p.form(key, body), http.StatusSeeOther)
}

var csrfField = regexp.MustCompile(`name="csrf" value="(\w+)"`)

func (p *poster) logIn() {
	p.expect("/login", url.Values{"name": {"visitor"}, "password": {"a long password"}}, http.StatusSeeOther)
	p.expect("/login", url.Values{"name": {"visitor"}, "password": {"another password"}}, http.StatusForbidden)
	p.expect("/posts", p.form("forged", "without the CSRF token"), http.StatusForbidden)
	p.retry("the page of a visitor who is logged in", func() error {
		response, err := p.client.Get(p.site)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, _ := io.ReadAll(response.Body)
		match := csrfField.FindSubmatch(page)
		if match == nil {
			return fmt.Errorf("unexpected page %.200q", page)
		}
		p.csrf = string(match[1])
		return nil
	})
}

// readFeed opens the feed, calls opened, and returns the feed up to the line that has the text.
func (p *poster) readFeed(text string, opened func()) (string, error) {
	response, err := p.client.Get(p.site + "/feed")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	opened()
	var feed strings.Builder
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		feed.WriteString(lines.Text())
		if strings.Contains(lines.Text(), text) {
			return feed.String(), nil
		}
	}
	return "", errors.Join(fmt.Errorf("the feed ended without %q", text), lines.Err())
}

// checkLiveFeed checks that an open feed shows a new post, escaped, and a repeated post only once.
func (p *poster) checkLiveFeed() {
	p.mustPost("twice", "sent twice")
	p.mustPost("twice", "sent twice")
	var feed string
	attempt := 0
	p.retry("a new post in an open feed", func() (err error) {
		attempt++
		key := fmt.Sprint("live", attempt)
		feed, err = p.readFeed("&lt;"+key+"&gt;", func() { p.mustPost(key, "<"+key+">") })
		return err
	})
	if got := strings.Count(feed, "sent twice"); got != 1 {
		p.t.Errorf("a repeated post is %d times in the feed, want once", got)
	}
}

// keepPosting sends numbered posts without a pause between them, each until it is acknowledged, so that
// one is in flight when a machine fails. stop waits for the current attempt.
func (p *poster) keepPosting(ctx context.Context, running *sync.WaitGroup) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	running.Go(func() {
		for ctx.Err() == nil {
			n := p.acknowledged.Load()
			switch status, err := p.send("/posts", p.form(fmt.Sprint(n), fmt.Sprint("post ", n))); {
			case err != nil:
				p.failures.Add(1)
				time.Sleep(200 * time.Millisecond) // the proxy reports some errors immediately
			case status != http.StatusSeeOther:
				p.t.Errorf("post %d: status %d, want 303", n, status)
				return
			default:
				p.acknowledged.Add(1)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// awaitPosts waits for that many more acknowledgements.
func (p *poster) awaitPosts(n int64) time.Duration {
	p.t.Helper()
	want := p.acknowledged.Load() + n
	return testkit.Within(p.t, 3*time.Minute, "posts are acknowledged", func() bool { return p.acknowledged.Load() >= want })
}
