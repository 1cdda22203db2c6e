package backend

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// startProbe starts a probe and returns its host and its port.
func startProbe(t *testing.T, settings string) (*fakeHost, *pluginpb.Open) {
	t.Helper()
	h := startPlugin(t, "probe")
	if err := h.begin(settings); err != nil {
		t.Fatalf("%v; log: %s", err, h.log)
	}
	return h, receiveWithin(t, "the port is open", h.opened)
}

// command sends a command to the probe and returns the whole reply.
func (h *fakeHost) command(port *pluginpb.Open, command string) string {
	h.t.Helper()
	c := h.stream(port)
	io.WriteString(c, command+"\n")
	c.CloseWrite()
	reply, err := io.ReadAll(c)
	if err != nil {
		h.t.Fatalf("%s: %v; log: %s", command, err, h.log)
	}
	return string(reply)
}

func wantAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("got %q, want it to contain %q", text, part)
		}
	}
}

func TestPluginDescribes(t *testing.T) {
	t.Parallel()
	h := startPlugin(t, "probe")
	d, err := h.calls.Describe(t.Context(), &pluginpb.DescribeRequest{})
	if err != nil || d.Name != "probe" || d.Version != "1.2" {
		t.Fatalf("Describe = %v, %v; want probe 1.2", d, err)
	}
	wantAll(t, d.Settings, "# I2P port\nport = 80\n", "# sent first\ngreeting = ''\n", "max-age = '0s'\n")
	h.client.Kill()
	if code := h.exit(); code != 0 {
		t.Errorf("exit code = %d, want 0", code)
	}
}

func TestPluginSettings(t *testing.T) {
	t.Parallel()
	for settings, wantErr := range map[string]string{
		"port = 80\ngreting = 'x'":  `settings of probe: line 2: unknown key "greting": did you mean "greeting"?`,
		"port = 'x'":                "line 1",
		"port = 70000":              "line 1",
		"[":                         "line 1",
		"greeting = 'bad'":          `settings of probe: setting greeting: "bad" is rude`,
		"node = 1":                  `unknown key "node"`,
		"max-age = 'a while'":       "is not a duration",
		"port = 80\n[port]\nx = 1 ": "line 2",
	} {
		if err := newPluginProgram(&probe{}, []ServeOption{ServeName("probe")}).configure(settings); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("configure(%q) = %v, want an error containing %q", settings, err, wantErr)
		}
	}
	h := startPlugin(t, "probe")
	if err := h.begin("prt = 1"); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), `did you mean "port"`) {
		t.Errorf("Run with a misspelled setting = %v, want InvalidArgument with a suggestion", err)
	}
	if code := h.exit(); code != 1 {
		t.Errorf("exit code = %d, want 1", code)
	}
	h = startPlugin(t, "plain")
	if err := h.begin("x = 1"); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "takes no settings") {
		t.Errorf("Run with settings for a service that has none = %v, want InvalidArgument", err)
	}
	h, port := startProbe(t, "port = 8080\ngreeting = 'hello '")
	if port.Port != 8080 {
		t.Errorf("plugin opened %v, want port 8080", port)
	}
	wantAll(t, h.command(port, "addrs"), "hello ", ".b32.i2p:8080 ", ".b32.i2p:99 "+h.dest.Base32())
}

func TestPluginStreams(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	data := make([]byte, 1<<20)
	rand.Read(data)
	done := make(chan struct{})
	for range 8 {
		go func() {
			defer func() { done <- struct{}{} }()
			c := h.stream(port)
			go func() {
				io.WriteString(c, "echo\n")
				c.Write(data)
				c.CloseWrite()
			}()
			if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, data) {
				t.Errorf("echo has %d bytes, %v; want the data sent", len(got), err)
			}
			if err := c.AwaitClose(); err != nil {
				t.Error(err)
			}
		}()
	}
	for range 8 {
		receiveWithin(t, "a stream is done", done)
	}
	for want, abort := range map[string]func(*pluginwire.Conn){
		"[reset]":   func(c *pluginwire.Conn) { c.Reset() },
		"[timeout]": func(c *pluginwire.Conn) { c.Abort(streaming.ErrTimeout) },
	} {
		c := h.stream(port)
		io.WriteString(c, "read\n"+strings.Repeat("x", 100_000))
		abort(c)
		h.awaitLog(`"err":"` + want)
	}
	wantAll(t, h.log.String(), `"@level":"warn"`, `"@message":"read"`, `"@timestamp":"2`, `"n":7`)
}

func (h *fakeHost) awaitLog(text string) {
	h.t.Helper()
	for deadline := time.Now().Add(testkit.HangLimit); !strings.Contains(h.log.String(), text); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.t.Fatalf("timed out waiting for %q in the log: %s", text, h.log)
		}
	}
}

func TestPluginDials(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	c := h.stream(port)
	io.WriteString(c, "dial example.i2p:25\nhello there")
	c.CloseWrite()
	d := receiveWithin(t, "the plugin dials", h.dials)
	if d.address != "example.i2p:25" || d.limit <= 0 || d.limit > testkit.HangLimit {
		t.Errorf("dial address = %q, limit = %v; want example.i2p:25 and the probe's timeout", d.address, d.limit)
	}
	d.unwatch()
	d.Begin(nil, i2p.NewAddr(h.dest, 25))
	if got, err := io.ReadAll(d); string(got) != "hello there" || err != nil {
		t.Errorf("dialed stream carried %q, %v; want hello there", got, err)
	}
	go func() {
		d := <-h.dials
		d.unwatch()
		d.Refuse(&net.OpError{Op: "dial", Net: "i2p", Err: fmt.Errorf("example.i2p: %w", streaming.ErrRefused)})
	}()
	wantAll(t, h.command(port, "dial example.i2p:25"), "[refused]", "[ECONNREFUSED]", " dial i2p: example.i2p: stream refused")
}

func TestPluginLookupsAndPorts(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	wantAll(t, h.command(port, "lookup example.i2p"), h.dest.Base32())
	h.lookupError = fmt.Errorf("look up x: %w", sam.ResultKeyNotFound)
	wantAll(t, h.command(port, "lookup x"), "[not found]", "look up x: KEY_NOT_FOUND")
	for name, err := range map[string]error{
		"in use": fmt.Errorf("listen on port 7: %w", streaming.ErrPortInUse), "no frontend": ErrNoFrontend, "no signer": ErrNoSigner, "config": ErrConfig,
	} {
		h.openError = err
		wantAll(t, h.command(port, "listen"), "["+name+"]", " "+err.Error())
		wantAll(t, h.command(port, "packets"), "["+name+"]", " "+err.Error())
	}
}

func TestPluginPackets(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	c := h.stream(port)
	io.WriteString(c, "packets\n")
	open := receiveWithin(t, "the port is open", h.opened)
	if open.Kind != uint32(Datagram) || open.Port != 7 {
		t.Fatalf("plugin opened %v, want Datagram port 7", open)
	}
	conn := receiveWithin(t, "the port is connected", h.packets)
	conn.Begin()
	remote := i2p.NewAddr(testkit.Keys(t).Destination, 3)
	buffer := make([]byte, 2000)
	roundTrip := func(text string, from *Addr) (string, *Addr) {
		conn.WriteTo([]byte(text), from)
		n, to, err := conn.ReadFrom(buffer)
		if err != nil {
			t.Fatal(err)
		}
		return string(buffer[:n]), to.(*Addr)
	}
	if text, to := roundTrip("hello", remote); text != "hello" || *to != *remote {
		t.Errorf("echo = %q to %v, want hello to the sender", text, to)
	}
	// The plugin looks up a hash only once in order to reply to it.
	byHash := &Addr{Hash: h.dest.Hash(), Port: 5}
	for range 2 {
		if text, to := roundTrip("hash", byHash); text != "hash" || to.Destination != h.dest || to.Port != 5 {
			t.Errorf("echo = %q to %v, want hash to the resolved Destination, port 5", text, to)
		}
		h.lookupError = sam.ResultKeyNotFound
	}
	roundTrip("big", remote)
	if n, _, err := conn.ReadFrom(buffer); err != nil || !strings.Contains(string(buffer[:n]), "[too large]") {
		t.Errorf("reply to an oversized write = %q, %v; want ErrTooLarge", buffer[:n], err)
	}
	roundTrip("close", remote)
	if id := receiveWithin(t, "the port is closed", h.closed); id != open.Id {
		t.Errorf("closed port ID = %d, want %d", id, open.Id)
	}
}

func TestPluginDrains(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	c := h.stream(port)
	io.WriteString(c, "echo\nhello")
	c.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	buffer := make([]byte, 5)
	if _, err := io.ReadFull(c, buffer); err != nil {
		t.Fatal(err)
	}
	h.drain(testkit.HangLimit)
	if id := receiveWithin(t, "the port is closed", h.closed); id != port.Id {
		t.Errorf("closed port ID = %d, want %d", id, port.Id)
	}
	io.WriteString(c, "again")
	if _, err := io.ReadFull(c, buffer); err != nil || string(buffer) != "again" {
		t.Errorf("echo during Drain = %q, %v; want the stream to work until the limit", buffer, err)
	}
	c.CloseWrite()
	if rest, err := io.ReadAll(c); len(rest) > 0 || err != nil {
		t.Errorf("read %q, %v after CloseWrite; want EOF", rest, err)
	}
	if err := receiveWithin(t, "Run returns", h.runErr); err != nil {
		t.Error(err)
	}
	if code := h.exit(); code != 0 {
		t.Errorf("exit code = %d, want 0", code)
	}
}

func TestPluginIsCutOffAtDrainsLimit(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for settings, code := range map[string]codes.Code{"": codes.OK, "greeting = 'stubborn'": codes.DeadlineExceeded} {
		testkit.GrowLimit(t, 500*time.Millisecond, func(limit time.Duration) error {
			h, port := startProbe(t, settings)
			defer h.exit()
			c := h.stream(port)
			io.WriteString(c, "echo\n")
			h.drain(limit)
			if _, err := io.Copy(io.Discard, c); !errors.Is(err, streaming.ErrReset) {
				t.Errorf("settings %q: read on the open stream = %v, want ErrReset", settings, err)
			}
			if err := receiveWithin(t, "Run returns", h.runErr); status.Code(err) != code {
				return fmt.Errorf("settings %q: Run = %v, want code %v", settings, err, code)
			}
			return nil
		})
	}
}

func TestPluginEnds(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for command, want := range map[string]struct {
		code int
		err  string
	}{"end": {0, ""}, "end no disk": {1, "service: no disk"}} {
		h, port := startProbe(t, "")
		c := h.stream(port)
		io.WriteString(c, command+"\n")
		err := receiveWithin(t, "Run returns", h.runErr)
		if status.Convert(err).Message() != want.err {
			t.Errorf("%s: Run = %v, want message %q", command, err, want.err)
		}
		if code := h.exit(); code != want.code {
			t.Errorf("%s: exit code = %d, want %d", command, code, want.code)
		}
	}
}

func TestPluginPanics(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	c := h.stream(port)
	io.WriteString(c, "panic\n")
	_, err := io.Copy(io.Discard, c)
	if !errors.Is(err, pluginwire.ErrBroken) {
		t.Errorf("read after the panic = %v, want ErrBroken", err)
	}
	if code := h.exit(); code != 2 {
		t.Errorf("exit code = %d, want 2", code)
	}
	wantAll(t, h.log.String(), "panic: a bug", "pluginhost_test.go")
	if err := receiveWithin(t, "Run returns", h.runErr); status.Code(err) != codes.Unavailable {
		t.Errorf("Run = %v, want Unavailable", err)
	}
}

func TestPluginOutputIsLogged(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	h.command(port, "print 1")
	for _, text := range []string{"on stdout 1", "on stderr 1", "by slog"} {
		h.awaitLog(text)
	}
	if strings.Contains(h.log.String(), "not to be seen") {
		t.Error("log contains a debug message, want it filtered")
	}
}

func TestPluginEndsWithItsHost(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	h.stream(port)
	h.cancel()
	h.exit()
	if err := receiveWithin(t, "Run returns", h.runErr); status.Code(err) != codes.Canceled {
		t.Errorf("Run = %v, want Canceled", err)
	}
}

// TestPluginEndsWithItsParent checks that a plugin that was never called exits when its parent
// process does.
func TestPluginEndsWithItsParent(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("/bin/sh", "-c", `"$0" & read line`, os.Args[0])
	cmd.Env = append(os.Environ(), testService+"=probe", pluginwire.CookieKey+"="+pluginwire.Cookie, "TMPDIR="+testkit.SocketDir(t))
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	// The shell keeps the pipe open even if the plugin fails.
	testkit.Check(t, out.(*os.File).SetReadDeadline(time.Now().Add(testkit.HangLimit)))
	lines := bufio.NewReader(out)
	if line, err := lines.ReadString('\n'); err != nil || !strings.HasPrefix(line, "1|1|unix|") {
		t.Errorf("first line = %q, %v; want the plugin handshake", line, err)
	}
	in.Close() // makes the shell exit
	done := make(chan error)
	go func() { _, err := io.ReadAll(lines); done <- err }()
	if err := receiveWithin(t, "the plugin exits", done); err != nil {
		t.Error(err)
	}
	cmd.Wait()
}

func TestIntroduction(t *testing.T) {
	t.Parallel()
	s := newPluginProgram(&probe{}, []ServeOption{ServeName("probe"), ServeVersion("1.2")})
	run := func(args ...string) (string, string, int) {
		var out, err strings.Builder
		code := s.runFromShell(args, &out, &err)
		return out.String(), err.String(), code
	}
	for _, args := range [][]string{nil, {"--help"}} {
		out, err, code := run(args...)
		if err != "" || code != 0 {
			t.Errorf("args %q: stderr = %s, exit code = %d; want none and 0", args, err, code)
		}
		wantAll(t, out, "probe 1.2 is a plugin", "onelease simnet --plugin "+s.program, "onelease apply", "--settings FILE", "    # I2P port\n    port = 80\n")
	}
	if out, err, code := run("--version"); out != "probe 1.2\n" || err != "" || code != 0 {
		t.Errorf("--version: stdout = %q, stderr = %q, exit code = %d; want the name and version", out, err, code)
	}
	if out, err, code := run("--port", "7"); out != "" || !strings.Contains(err, "--port") || code != 2 {
		t.Errorf("--port: stdout = %q, stderr = %q, exit code = %d; want a usage error and 2", out, err, code)
	}
	s = newPluginProgram(ServiceFunc(nil), nil)
	if out, _, code := run(); !strings.Contains(out, "no settings") || code != 0 {
		t.Errorf("without settings: stdout = %q, exit code = %d; want a note that there are none and 0", out, code)
	}
	cmd := exec.Command(os.Args[0], "--version")
	cmd.Env = append(os.Environ(), testService+"=probe")
	if out, err := cmd.Output(); string(out) != "probe 1.2\n" || err != nil {
		t.Errorf("binary with --version printed %q, %v; want the name and version", out, err)
	}
}

func TestNameAndVersion(t *testing.T) {
	for path, want := range map[string]string{
		"example.org/x/cmd/counter": "counter", "example.org/counter/v2": "counter", "v2": "v2",
		"command-line-arguments": "program", "": "program",
	} {
		if got := nameOf(&debug.BuildInfo{Path: path}, "/usr/bin/program"); got != want {
			t.Errorf("nameOf(%q) = %q, want %q", path, got, want)
		}
	}
	info := &debug.BuildInfo{Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"}}}
	info.Main.Version = "(devel)"
	if got := versionOf(info); got != "devel-0123456789ab+dirty" {
		t.Errorf("versionOf a development build = %q, want devel-0123456789ab+dirty", got)
	}
	info.Main.Version = "v1.2.3"
	if got := versionOf(info); got != "v1.2.3" {
		t.Errorf("versionOf a release = %q, want v1.2.3", got)
	}
}

func TestPluginLog(t *testing.T) {
	var b bytes.Buffer
	log := newPluginLog(&b, slog.LevelDebug-4)
	log.Log(t.Context(), slog.LevelDebug-4, "least", slog.Group("g", "level", "x", "msg", "y"))
	log.Log(t.Context(), slog.LevelWarn+2, "more", "time", "now", "level", 3)
	lines := strings.Split(b.String(), "\n")
	wantAll(t, lines[0], `"@level":"trace","@message":"least","g":{"level":"x","msg":"y"}`)
	wantAll(t, lines[1], `"@level":"warn","@message":"more","time":"now","level":3`)
}
