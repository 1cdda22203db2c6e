package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A samClient is a connection to a SAM bridge.
type samClient struct {
	t     *testing.T
	conn  net.Conn
	lines *bufio.Reader
}

func dialSAM(t *testing.T, addr string) *samClient {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	return &samClient{t, conn, bufio.NewReader(conn)}
}

// wantReply sends a line and checks that the reply starts with want.
func (d *samClient) wantReply(line, want string) {
	d.t.Helper()
	fmt.Fprintf(d.conn, "%s\n", line)
	if got, err := d.lines.ReadString('\n'); err != nil || !strings.HasPrefix(got, want) {
		d.t.Errorf("%s: got %.100q, %v; want %s", line, got, err, want)
	}
}

// startSAM starts a bridge and returns the JSON that it prints once it is listening.
func startSAM(t *testing.T, args ...string) (*process, samView) {
	t.Helper()
	p := &process{t: t, cmd: program(t, args...)}
	p.cmd.Stderr = p
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if p.cmd.ProcessState == nil {
			p.kill()
		}
	})
	var view samView
	if err := json.NewDecoder(out).Decode(&view); err != nil {
		t.Fatalf("decode startup output: %v; log:\n%s", err, p.log())
	}
	return p, view
}

// TestDemoSAM checks that the demo's bridge has a datagram port, connects to a site by name, and
// exits silently on SIGINT.
func TestDemoSAM(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p, view := startSAM(t, "demo", "--sam", "127.0.0.1:0", "--json", "--routers", "2")
	if len(view.SAM) != 1 || !strings.HasPrefix(view.UDP, "127.0.0.1:") || !strings.HasSuffix(view.Names["zzz.i2p"], ".b32.i2p") {
		t.Errorf("demo printed %+v, want a SAM address, a UDP address and zzz.i2p", view)
	}
	control, stream := dialSAM(t, view.SAM[0]), dialSAM(t, view.SAM[0])
	control.wantReply("HELLO VERSION", "HELLO REPLY RESULT=OK VERSION=3.3")
	control.wantReply("SESSION CREATE STYLE=STREAM ID=it DESTINATION=TRANSIENT", "SESSION STATUS RESULT=OK DESTINATION=")
	stream.wantReply("HELLO VERSION MIN=3.0 MAX=3.1", "HELLO REPLY RESULT=OK VERSION=3.1")
	stream.wantReply("STREAM CONNECT ID=it DESTINATION=zzz.i2p", "STREAM STATUS RESULT=OK")
	stream.wantReply("GET / HTTP/1.0\n", "HTTP/1.0 200 OK")
	p.cmd.Process.Signal(syscall.SIGINT)
	if got := code(t, waitOrKill(p.cmd)); got != 0 || p.log() != "" {
		t.Errorf("exit code = %d, want 0 and an empty log; log:\n%s", got, p.log())
	}
}

// TestSAM checks a bridge that is configured by a file, authenticates users, and reaches its
// routers over I2CP.
func TestSAM(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	network := embedded.Start(embedded.Config{Names: []string{"zzz.i2p"}})
	defer network.Close()
	var routers strings.Builder
	for name, role := range map[string]string{"member-1": "member", "member-2": "member", "publisher": "publisher"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		go network.Router(name).ServeI2CP(ln)
		fmt.Fprintf(&routers, "[[router]]\nname = %q\naddress = %q\nroles = [%q]\ndont-publish = \"inverted\"\n", name, ln.Addr(), role)
	}
	dir := t.TempDir()
	file, users := filepath.Join(dir, "sam.toml"), filepath.Join(dir, "users")
	text := "listen = [\"127.0.0.1:0\"]\nudp = \"127.0.0.1:0\"\nusers = \"users\"\nauth = true\n" + routers.String()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := try(t, "correct horse\n", "sam", "user", "add", "alice", "--users", users); r.code != 0 {
		t.Fatal(r.stderr)
	}
	if got := do(t, "sam", "user", "list", "--users", users); got != "alice\n" {
		t.Errorf("sam user list = %q, want alice", got)
	}
	admin := "unix:" + filepath.Join(testkit.SocketDir(t), "admin.sock")
	p, view := startSAM(t, "sam", "--config", file, "--json", "--admin", admin)
	stranger, control := dialSAM(t, view.SAM[0]), dialSAM(t, view.SAM[0])
	stranger.wantReply("HELLO VERSION USER=alice PASSWORD=wrong", "HELLO REPLY RESULT=I2P_ERROR")
	control.wantReply(`HELLO VERSION USER=alice PASSWORD="correct horse"`, "HELLO REPLY RESULT=OK")
	control.wantReply("SESSION CREATE STYLE=STREAM ID=it DESTINATION=TRANSIENT", "SESSION STATUS RESULT=OK")
	stream := dialSAM(t, view.SAM[0])
	stream.wantReply(`HELLO VERSION USER=alice PASSWORD="correct horse"`, "HELLO REPLY RESULT=OK")
	stream.wantReply("STREAM CONNECT ID=it DESTINATION=zzz.i2p", "STREAM STATUS RESULT=OK")
	stream.wantReply("GET / HTTP/1.0\n", "HTTP/1.0 200 OK")
	if text := do(t, "status", "--admin", admin); !strings.HasPrefix(text, "sam is ready\n") || !strings.Contains(text, "1 Destination, ") || testkit.Mentions(text, "alice") {
		t.Errorf("status:\n%s\nwant a ready bridge with 1 Destination and no user name", text)
	}

	// SIGHUP reloads the users file, unless the configuration file is refused.
	add := func(name string) {
		if r := try(t, "another\n", "sam", "user", "add", name, "--users", users); r.code != 0 {
			t.Fatal(r.stderr)
		}
	}
	add("bob")
	reload := func(text, wantLog string) {
		t.Helper()
		testkit.WriteFile(t, file, text, 0o644)
		p.cmd.Process.Signal(syscall.SIGHUP)
		p.awaitLog(wantLog)
	}
	reload("max-streems = 3\n"+text, `line 1: unknown key \"max-streems\"`)
	reload("max-streams = 3\n"+text, "max-streams: nothing was changed")
	dialSAM(t, view.SAM[0]).wantReply("HELLO VERSION USER=bob PASSWORD=another", "HELLO REPLY RESULT=I2P_ERROR")
	reload(text, "certificates and users reloaded")
	dialSAM(t, view.SAM[0]).wantReply("HELLO VERSION USER=bob PASSWORD=another", "HELLO REPLY RESULT=OK")
	control.wantReply("PING still", "PONG still")
	p.stop()
	for _, secret := range []string{"correct horse", "wrong", "alice", "another", "bob"} {
		if testkit.Mentions(p.log(), secret) {
			t.Errorf("log reveals %q:\n%s", secret, p.log())
		}
	}
}

// TestSAMOnFrontends checks a bridge that reaches its routers through a cluster's frontend
// processes, and that it keeps working after one of them is killed.
func TestSAMOnFrontends(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	network := embedded.Start(embedded.Config{Names: []string{"zzz.i2p"}})
	t.Cleanup(network.Close)
	processes, flags := map[string]*process{}, []string{}
	for _, name := range []string{"member-1", "member-2", "publisher"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		go network.Router(name).ServeI2CP(ln)
		role, _, _ := strings.Cut(name, "-")
		guests := testkit.ReserveAddr(t)
		s.join("frontend", name)
		processes[name] = start(t, "frontend", "--dir", s.nodeDir(name), "--router", ln.Addr().String(), "--"+role,
			"--dont-publish", "inverted", "--guests", guests, "--guests-of", "sam-1,other")
		flags = append(flags, "--frontend", name+"="+guests+","+role)
	}
	for _, p := range processes {
		p.awaitLog("listening for guests")
	}
	s.join("guest", "sam-1")
	if r := runInProcess(t.Context(), "", "doctor", "--running", "--quick", "--dir", s.nodeDir("sam-1")); !strings.Contains(r.stdout, "a guest cannot read the cluster's status") || strings.Contains(r.stdout, "fail  cluster") {
		t.Errorf("doctor as a guest printed:\n%s%s\nwant the cluster check skipped", r.stdout, r.stderr)
	}
	p, view := startSAM(t, append(flags, "sam", "--dir", s.nodeDir("sam-1"), "--listen", "127.0.0.1:0", "--udp", "none", "--json")...)
	for _, frontend := range processes {
		frontend.awaitLog("guest backend connected")
	}
	p.awaitLog("frontend connected") // a frontend logs the connection before the guest has its reply
	control := dialSAM(t, view.SAM[0])
	control.wantReply("HELLO VERSION", "HELLO REPLY RESULT=OK")
	control.wantReply("NAMING LOOKUP NAME=zzz.i2p", "NAMING REPLY RESULT=OK NAME=zzz.i2p VALUE=")
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	control.wantReply("SESSION CREATE STYLE=STREAM ID=it DESTINATION="+keys.Base64(), "SESSION STATUS RESULT=OK")
	fetch := func(session string) {
		t.Helper()
		stream := dialSAM(t, view.SAM[0])
		stream.wantReply("HELLO VERSION", "HELLO REPLY RESULT=OK")
		stream.wantReply("STREAM CONNECT ID="+session+" DESTINATION=zzz.i2p", "STREAM STATUS RESULT=OK")
		stream.wantReply("GET / HTTP/1.0\n", "HTTP/1.0 200 OK")
	}
	fetch("it")
	processes["member-1"].kill()
	p.awaitLog("frontend unavailable")
	second := dialSAM(t, view.SAM[0])
	second.wantReply("HELLO VERSION", "HELLO REPLY RESULT=OK")
	second.wantReply("SESSION CREATE STYLE=STREAM ID=second DESTINATION=TRANSIENT", "SESSION STATUS RESULT=OK")
	fetch("second")
	p.stop()
	processes["member-2"].awaitLog("guest backend disconnected")
	for name, p := range processes {
		if strings.Contains(p.log(), strings.TrimSuffix(keys.Destination.Base32(), ".b32.i2p")) {
			t.Errorf("%s has logged the Destination: %s", name, p.log())
		}
	}
}

// TestGuestFlags checks the errors for misuse of the guest flags and of a guest's directory.
func TestGuestFlags(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.join("frontend", "router-1")
	s.join("guest", "sam-1")
	for _, test := range []struct {
		code int
		want string
		args []string
	}{
		{exitUsage, "require --guests", []string{"frontend", "--dir", s.nodeDir("router-1"), "--guests-of", "x"}},
		{exitUsage, "want 1 or more", []string{"frontend", "--dir", s.nodeDir("router-1"), "--guests", "127.0.0.1:0", "--guests-max", "0"}},
		{exitFailed, "listen for guests", []string{"frontend", "--dir", s.nodeDir("router-1"), "--guests", "192.0.2.1:1"}},
		{exitUsage, "give --dir", []string{"sam", "--frontend", "router-1=127.0.0.1:1,member,publisher"}},
		{exitUsage, "give --frontend", []string{"sam", "--dir", s.nodeDir("sam-1"), "--router", "a=127.0.0.1:1"}},
		{exitUsage, "want NAME=HOST:PORT", []string{"sam", "--dir", s.nodeDir("sam-1"), "--frontend", "127.0.0.1:1"}},
		{exitUsage, "directory of a guest", []string{"backend", "--dir", s.nodeDir("sam-1"), "--frontend", "router-1=127.0.0.1:1", "--builtin", "echo"}},
		{exitUsage, "directory of a guest", []string{"frontend", "--dir", s.nodeDir("sam-1")}},
		{exitUsage, "directory of a guest", []string{"balancer", "--dir", s.nodeDir("sam-1")}},
		{exitFailed, "for [operator] only", []string{"cluster", "policy", "show", "--dir", s.nodeDir("sam-1")}},
		{exitFailed, "for [balancer frontend backend operator] only", []string{"status", "--dir", s.nodeDir("sam-1")}},
		{exitUsage, "directory of a frontend", []string{"sam", "--dir", s.nodeDir("router-1"), "--frontend", "router-1=127.0.0.1:1,member,publisher", "--listen", "127.0.0.1:0", "--udp", "none"}},
	} {
		fails(t, test.code, []string{test.want}, "", test.args...)
	}
}
