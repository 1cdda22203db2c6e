package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/operator/manage"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// chatTable is a proxy on port 7 for a TCP server that echoes.
func chatTable(t *testing.T) func(settings string) string {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				io.Copy(conn, conn)
				conn.Close()
			}()
		}
	}()
	return func(settings string) string {
		return fmt.Sprintf("[[service]]\nbuiltin = \"proxy\"\nsettings = { target = \"tcp://%s\", port = 7%s }\n", ln.Addr(), settings)
	}
}

// chats reports whether a session with the server of chatTable works.
func chats(t *testing.T, session net.Conn) bool {
	t.Helper()
	session.SetDeadline(time.Now().Add(testkit.HangLimit))
	io.WriteString(session, "x")
	_, err := session.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the session neither works nor ends")
	}
	return err == nil
}

// TestListAndBlockVisitors finds and blocks a visitor of a single machine, and then of the cluster that
// it becomes.
func TestListAndBlockVisitors(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w, chat := sitesOnStockRouters(t), chatTable(t)
	one := newUpMachine(t, w.tables+chat(""), "home")
	one.run()
	site := one.view.Destination
	join := func(v *embedded.Remote) (session net.Conn) {
		t.Helper()
		testkit.Until(t, "a session to open", func() bool {
			var err error
			session, err = v.DialContext(t.Context(), "", site+":7")
			return err == nil && chats(t, session)
		})
		return session
	}
	list := func(dir string) backendprocess.SiteVisitors {
		t.Helper()
		return decode[visitorsView](t, do(t, "visitors", "--dir", dir, "--json")).Sites[0]
	}
	abuser, user := w.network.Remote(), w.network.Remote()
	name := abuser.Destination().Base32()
	one.process.checkNotLogged(abuser, user)
	session, held := join(user), []net.Conn{join(abuser), join(abuser), join(abuser)}
	if got, err := getAs(abuser, site, "/"); got != "home" {
		t.Fatalf("page = %q, %v; want home", got, err)
	}
	if busiest := list(one.dir).Busiest; len(busiest) != 2 || busiest[0].Visitor != name || busiest[0].Streams < 3 {
		t.Errorf("busiest = %+v, want two visitors, first %s with three streams", busiest, name)
	}
	if metrics := one.metrics(); strings.Contains(metrics, name[:52]) {
		t.Error("the metrics name a visitor")
	}
	testkit.Until(t, "the request to be counted", func() bool {
		metrics := one.metrics()
		return strings.Contains(metrics, `onelease_http_requests_total{class="2xx"} 1`) && strings.Contains(metrics, `onelease_http_requests_within_total{le="+Inf"} 1`)
	})

	one.mustReload(w.tables + chat(fmt.Sprintf(", block = [%q], max-per-remote = 50", testkit.Keys(t).Destination.Base32())))
	one.process.awaitLog("service settings applied")
	fails(t, exitFailed, []string{"no recent or blocked visitor"}, "", "block", "2001:db8::1", "--dir", one.dir)
	do(t, "block", manage.StandIns(name)[0], "--dir", one.dir, "--for", "7d")
	do(t, "unblock", manage.StandIns(name)[1], "--dir", one.dir)
	do(t, "block", name, "--dir", one.dir, "--for", "1h")
	isRefused := func() bool {
		_, err := getAs(abuser, site, "/")
		return err != nil && strings.Contains(err.Error(), "refused")
	}
	if slices.ContainsFunc(held, func(c net.Conn) bool { return chats(t, c) }) || !isRefused() {
		t.Error("the blocked visitor is still served")
	}
	if !chats(t, session) || strings.Contains(one.process.log(), "service stopped") {
		t.Error("the reload or the block has disturbed another visitor's session")
	}
	if text := do(t, "visitors", "--dir", one.dir); !strings.Contains(text, "BLOCKED") || strings.Count(text, name) != 2 {
		t.Errorf("visitors printed:\n%s\nwant %s as busy and as blocked", text, name)
	}
	fails(t, exitFailed, []string{"not blocked"}, "", "unblock", user.Destination().Base32(), "--dir", one.dir)
	fails(t, exitFailed, []string{"no such site"}, "", "block", name, "--dir", one.dir, "--site", "shop")
	fails(t, exitUsage, []string{"not a visitor"}, "", "block", "example.i2p", "--dir", one.dir)
	fails(t, exitUsage, []string{"--for"}, "", "block", name, "--dir", one.dir, "--for", "-1h")
	session.Close()
	one.process.kill()
	one.run()
	if blocked := list(one.dir).Blocked; len(blocked) != 1 || blocked[0].Visitor != name || blocked[0].Until == nil {
		t.Errorf("blocked after a restart = %+v, want %s for a time", blocked, name)
	}
	one.process.stop()

	one.runInCluster("--name", "one")
	two := newUpMachine(t, w.extra+chat(", block = []"), "home")
	two.runInCluster("--name", "two", "--join", one.invite(1))
	awaitStatus(t, two.dir, "up is ready")
	testkit.Until(t, "the second machine to have the block", func() bool {
		return strings.Contains(try(t, "", "visitors", "--control", backendprocess.ControlPath(two.dir)).stdout, name)
	})
	newcomer := w.network.Remote()
	session = join(newcomer)
	if busiest := list(two.dir).Busiest; len(busiest) != 1 || busiest[0].Visitor != newcomer.Destination().Base32() || len(busiest[0].Backends) == 0 {
		t.Errorf("busiest of the cluster = %+v, want the newcomer and its machine", busiest)
	}
	do(t, "block", newcomer.Destination().Base32(), "--dir", two.dir)
	if chats(t, session) {
		t.Error("the session of a visitor that the cluster has blocked still works")
	}
	do(t, "unblock", newcomer.Destination().Base32(), "--dir", one.dir)
	join(newcomer).Close()

	one.mustReload(one.tables + siteTable("blog", page(t, "blog")))
	testkit.Until(t, "a block to need --site", func() bool {
		return strings.Contains(try(t, "", "block", name, "--dir", one.dir).stderr, "choose one with --site, of main, blog")
	})
}
