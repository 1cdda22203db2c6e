package plugin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/textcodec"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/prototest"
)

// badTexts are what a visitor may make a plugin send. A plugin's version selects one by its index.
var badTexts = append([]string{"esc\x1b[2J\n[-] disk: forged"}, prototest.BadTexts...)

func badText(version string) string { return badTexts[testkit.Must(strconv.Atoi(version))] }

// forEachBadText runs a test with each text, and a plugin of the given kind that uses it.
func forEachBadText(t *testing.T, kind string, test func(t *testing.T, text string, c Config)) {
	for i, text := range badTexts {
		t.Run(text[:3], func(t *testing.T) { test(t, text, Config{Path: program(t, fmt.Sprint(kind, "-", i))}) })
	}
}

// checkPlain checks that got is a short, printable line that quotes the beginning of text.
func checkPlain(t *testing.T, what, got, text string) {
	t.Helper()
	isPlain := len(got) < 2000 && utf8.ValidString(got) && !strings.ContainsFunc(got, unicode.IsControl)
	if !isPlain || !strings.Contains(got, text[:3]) {
		t.Errorf("%s = %.200q (%d bytes), want a short line with %q", what, got, len(got), text[:3])
	}
}

func checkDescription(t *testing.T, text string, c Config) {
	t.Helper()
	c.Name, c.StartLimit = "site", testkit.HangLimit
	d, err := Describe(t.Context(), c)
	testkit.Check(t, err)
	checkPlain(t, "name", d.GetName(), text)
	checkPlain(t, "version", d.GetVersion(), text)
	if size := len(d.GetSettings()); size == 0 || size > maxSettings {
		t.Errorf("example settings have %d bytes, want 1 to %d", size, maxSettings)
	}
}

// A careless service passes a text to each method of its Node that takes one. It reports the results to its first
// visitor, and fails with the text at the second.
type careless struct {
	Example string
	Text    string `toml:"-"`
}

func serveCareless(version string) {
	text := badText(version)
	backend.Serve(&careless{text, text}, backend.ServeName(text), backend.ServeVersion(text))
}

func (c *careless) Serve(ctx context.Context, node backend.Node) error {
	ln := testkit.Must(node.Listen(echoPort))
	visitor := testkit.Must(ln.Accept())

	_, lookupErr := node.Lookup(ctx, c.Text)
	_, dialErr := node.DialContext(ctx, "tcp", c.Text)
	node.Logger().Warn(c.Text, c.Text, c.Text)
	backend.ReportHealth(node, errors.New(c.Text))
	_, laterErr := node.Lookup(ctx, "self.i2p")
	fmt.Fprint(visitor, errors.Is(lookupErr, sam.ResultInvalidKey) || errors.Is(lookupErr, sam.ResultKeyNotFound), dialErr != nil, laterErr)
	visitor.Close()

	testkit.Must(ln.Accept()).Close()
	return errors.New(c.Text)
}

func TestBadTextsOfAService(t *testing.T) {
	switches.SkipUnlessSlow(t)
	forEachBadText(t, "careless", func(t *testing.T, text string, c Config) {
		checkDescription(t, text, c)

		r := start(t, c)
		if got, _ := io.ReadAll(r.node.await(t, echoPort)); string(got) != "true true <nil>" {
			t.Fatalf("lookup refused, dial refused, and next lookup = %q, want true true <nil>", got)
		}
		checkPlain(t, "health", fmt.Sprint(r.sup.Health()), text)

		r.node.await(t, echoPort).Close()
		testkit.Until(t, "the plugin to exit", func() bool { return r.sup.Stats().LastExit.Reason != "" })
		exit := r.sup.Stats().LastExit
		checkPlain(t, "reason for the exit", exit.Reason, text)
		for _, line := range exit.Lines {
			checkPlain(t, "log line", text[:3]+line, text)
		}
	})
}

// An uncheckedCodec sends strings as they are, as a plugin in another language may.
type uncheckedCodec struct{ textcodec.Codec }

// invalidByte stands for a byte that is not UTF-8, since Go's protobuf cannot encode that.
const invalidByte = "~"

func (uncheckedCodec) Marshal(v any) (mem.BufferSlice, error) {
	encoded, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(bytes.ReplaceAll(encoded, []byte("caf"+invalidByte), []byte("caf\xe9")))}, err
}

// An unchecked plugin puts a text into each string that it can send.
type unchecked struct {
	*fake
	text string
}

func (u unchecked) Describe(context.Context, *pluginpb.DescribeRequest) (*pluginpb.Description, error) {
	d := new(pluginpb.Description)
	for _, field := range prototest.Strings(d.ProtoReflect().Descriptor()) {
		proto.Merge(d, field.Message(u.text))
	}
	return d, nil
}

func serveUnchecked(version string) {
	u := unchecked{new(fake), strings.ToValidUTF8(badText(version), invalidByte)}
	u.run = func(f *fake) error {
		f.ready()
		for _, field := range prototest.Strings(new(pluginpb.FromPlugin).ProtoReflect().Descriptor()) {
			f.send(field.Message(u.text).(*pluginpb.FromPlugin))
		}
		return f.work()
	}

	goplugin.Serve(&goplugin.ServeConfig{
		HandshakeConfig: handshake,
		Plugins:         goplugin.PluginSet{"service": uncheckedPlugin{unchecked: u}},
		GRPCServer: func(options []grpc.ServerOption) *grpc.Server {
			return grpc.NewServer(append(options, grpc.ForceServerCodecV2(uncheckedCodec{}))...)
		},
	})
	os.Exit(0)
}

type uncheckedPlugin struct {
	fakePlugin
	unchecked unchecked
}

func (p uncheckedPlugin) GRPCServer(_ *goplugin.GRPCBroker, s *grpc.Server) error {
	pluginpb.RegisterPluginServer(s, p.unchecked)
	return nil
}

func TestBadTextsOfAnUncheckedPlugin(t *testing.T) {
	switches.SkipUnlessSlow(t)
	forEachBadText(t, "unchecked", func(t *testing.T, text string, c Config) {
		checkDescription(t, text, c)

		r := start(t, c)
		visitor := r.node.await(t, echoPort)
		defer visitor.Close()
		echo(t, visitor, "still here")
		checkPlain(t, "health", fmt.Sprint(r.sup.Health()), text)
		if exit := r.sup.Stats().LastExit; !exit.At.IsZero() {
			t.Errorf("the plugin has exited: %s", exit.Reason)
		}
	})
}

// TestBadTextsOfTheHost covers the strings that a host sends.
func TestBadTextsOfTheHost(t *testing.T) {
	var names []string
	for _, field := range prototest.Strings(new(pluginpb.ToPlugin).ProtoReflect().Descriptor()) {
		names = append(names, strings.TrimPrefix(string(field.Name()), "onelease.plugin.v1."))
	}
	slices.Sort(names)
	errorTexts := []string{"LookedUp.error", "Opened.error"}
	settings := []string{"Start.settings", "Update.settings"}
	madeByHost := []string{"Duty.address", "Start.data_socket", "Start.name"}
	if want := slices.Sorted(slices.Values(slices.Concat(errorTexts, settings, madeByHost))); !slices.Equal(slices.Compact(names), want) {
		t.Errorf("the host sends the strings %q, want %q: limit the new ones, and test them here", names, want)
	}

	c := Config{Name: "site", Path: program(t, "good")}
	r := start(t, c)
	pid := r.untilRunning()
	for _, text := range prototest.BadTexts {
		got, _ := encodeError(errors.New(text))
		checkPlain(t, "error", got, text)

		c.Settings = "word = '" + text + "'"
		if err := r.sup.UpdateFrom(t.Context(), c); !errors.Is(err, ErrSettings) || r.pid() != pid {
			t.Errorf("update with %.20q = %.200v and process %d, want ErrSettings and process %d", text, err, r.pid(), pid)
		}
	}
}
