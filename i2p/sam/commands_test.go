package sam

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestTableIsWhole checks that every Kind has a complete row.
func TestTableIsWhole(t *testing.T) {
	for k := KindUnknown + 1; k < kindCount; k++ {
		r := k.Row()
		if r.Verb == "" || r.From == 0 || r.By == 0 || r.Since == "" || r.Meaning == "" {
			t.Errorf("kind %d (%v) has an incomplete row: %+v", k, k, r)
		}
		seen := map[string]bool{}
		for _, o := range r.Options {
			if o.Key == "" || o.Value == "" || o.Meaning == "" || seen[o.Key] || (!r.Serves(ByBridge, &o) && !r.Serves(ByFrontend, &o)) {
				t.Errorf("%v: option %+v is incomplete, duplicated or not served", k, o)
			}
			seen[o.Key] = true
		}
		if served := r.From&FromClient != 0 && r.By&ByFrontend != 0; served != (handlers[k] != nil) {
			t.Errorf("%v: served by a frontend according to the table: %v, but has a handler: %v", k, served, !served)
		}
	}
}

func TestOwn(t *testing.T) {
	for key, want := range map[string]bool{
		"DESTINATION": true, "SIGNATURE_TYPE": true, "HEADER": true, "sam.udp.port": true, "SEND_STATUS": true,
		"inbound.quantity": false, "i2cp.leaseSetEncType": false, "destination": false, "OPTIONS": false,
	} {
		if KindSessionCreate.Own(key) != want {
			t.Errorf("Own(%q) = %v, want %v", key, !want, want)
		}
	}
}

func TestHelp(t *testing.T) {
	all, session := string(AppendHelp(nil, ByBridge, "")), string(AppendHelp(nil, ByBridge, "session"))
	for _, want := range []string{
		"STREAM CONNECT ID=<name> DESTINATION=<base64, b32, b33 or host name> [SILENT=<true|false>] [FROM_PORT=<0-65535>] [TO_PORT=<0-65535>]\n",
		"QUIT\n", "PING [text]\n", "AUTH ADD USER=<name> PASSWORD=<text>\n",
	} {
		if !strings.Contains(all, want) {
			t.Errorf("HELP lacks %q:\n%s", want, all)
		}
	}
	for _, unwanted := range []string{"WEIGHT", "SEND_STATUS", "REPLY", "RECEIVED"} {
		if strings.Contains(all, unwanted) {
			t.Errorf("HELP lists %s, which a bridge client cannot send", unwanted)
		}
	}
	if strings.Contains(session, "STREAM CONNECT") || !strings.Contains(session, "\n    SIGNATURE_TYPE: with TRANSIENT;") {
		t.Errorf("HELP SESSION must describe only the SESSION commands, with their options:\n%s", session)
	}
	if got := string(AppendHelp(nil, ByBridge, "no such")); got != all {
		t.Errorf("HELP for an unknown topic differs from the full list:\n%s", got)
	}
}

var update = flag.Bool("update", false, "write the generated tables of docs/sam-protocol.md and docs/sam-extension.md")

// block matches a generated part of a page that is otherwise written by hand.
var block = regexp.MustCompile(`(?s)(<!-- generated: ([a-z]+); see make generate -->\n).*?(<!-- end -->)`)

// blocks holds the generator of each block, by name.
var blocks = map[string]func() string{
	"commands": func() string { return docsLines(FromClient, ByBridge) },
	"replies":  func() string { return docsLines(FromServer, ByBridge) },
	"options":  func() string { return docsOptions(FromClient, ByBridge) },
	"results":  docsResults,
	"frontend": docsOnFrontend,
}

// TestDocs compares the pages with the table; -update writes them.
func TestDocs(t *testing.T) {
	used := map[string]bool{}
	for _, page := range []string{"../../docs/sam-protocol.md", "../../docs/sam-extension.md"} {
		old, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		generated := block.ReplaceAllFunc(old, func(b []byte) []byte {
			parts := block.FindSubmatch(b)
			name := string(parts[2])
			if blocks[name] == nil {
				t.Fatalf("%s has a block %q without a generator", page, name)
			}
			used[name] = true
			return fmt.Appendf(nil, "%s\n%s\n%s", parts[1], blocks[name](), parts[3])
		})
		if bytes.Equal(old, generated) {
			continue
		}
		if !*update {
			t.Errorf("%s is out of date: run make generate", page)
		} else if err := os.WriteFile(page, generated, 0o644); err != nil {
			t.Error(err)
		}
	}
	for name := range blocks {
		if !used[name] {
			t.Errorf("no page has the block %q", name)
		}
	}
}

func eachRow(from Side, by Service, do func(k Kind, r *Row)) {
	for k := KindUnknown + 1; k < kindCount; k++ {
		if r := &commands[k]; r.From&from != 0 && r.By&by != 0 {
			do(k, r)
		}
	}
}

// docsLines returns a table of the lines that a side sends, with the names of their options.
func docsLines(from Side, by Service) string {
	var b strings.Builder
	b.WriteString("| line | options | meaning |\n|---|---|---|\n")
	eachRow(from, by, func(k Kind, r *Row) {
		if from == FromServer && r.From&FromClient != 0 {
			return // listed with the commands
		}
		var keys []string
		for _, o := range r.Options {
			switch {
			case !r.Serves(by, &o):
			case o.Required:
				keys = append(keys, "**"+o.Key+"**")
			default:
				keys = append(keys, o.Key)
			}
		}
		meaning := r.Meaning
		if r.Since != "3.0" {
			meaning += " (" + r.Since + ")"
		}
		fmt.Fprintf(&b, "| `%v` | %s | %s |\n", k, strings.Join(keys, ", "), cell(meaning))
	})
	return b.String()
}

// docsOptions returns a table of each line's options, omitting those already listed for an earlier
// line.
func docsOptions(from Side, by Service) string {
	var parts []string
	listed := map[Option]bool{}
	eachRow(from, by, func(k Kind, r *Row) {
		var options []Option
		for _, o := range r.Options {
			if r.Serves(by, &o) && !listed[o] {
				listed[o] = true
				options = append(options, o)
			}
		}
		if len(options) > 0 {
			parts = append(parts, fmt.Sprintf("### %v\n\n%s", k, docsTable(options)))
		}
	})
	return strings.Join(parts, "\n")
}

func docsTable(options []Option) string {
	var b strings.Builder
	b.WriteString("| option | values | meaning |\n|---|---|---|\n")
	for _, o := range options {
		meaning := o.Meaning
		if o.For != "" {
			meaning += " (" + o.For + ")"
		}
		if o.Since != "" {
			meaning += "; since " + o.Since
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", o.Key, cell(o.Value), cell(meaning))
	}
	return b.String()
}

func docsResults() string {
	var b strings.Builder
	b.WriteString("| result | meaning |\n|---|---|\n")
	for _, r := range results {
		fmt.Fprintf(&b, "| `%s` | %s |\n", r.Result, cell(r.Meaning))
	}
	return b.String()
}

// docsOnFrontend lists the standard commands that a frontend accepts, without its extensions.
func docsOnFrontend() string {
	var b strings.Builder
	eachRow(FromClient, ByFrontend, func(k Kind, r *Row) {
		if r.Since == SinceUs {
			return
		}
		var keys []string
		for _, o := range r.Options {
			if r.Serves(ByFrontend, &o) && o.Since != SinceUs {
				keys = append(keys, o.Key)
			}
		}
		fmt.Fprintf(&b, "- `%v`", k)
		if len(keys) > 0 {
			fmt.Fprintf(&b, ": %s", strings.Join(keys, ", "))
		}
		b.WriteString("\n")
	})
	return b.String()
}

func cell(s string) string { return strings.ReplaceAll(s, "|", `\|`) }

// results describes all results, for the manual.
var results = []struct {
	Result  Result
	Meaning string
}{
	{ResultOK, "success"},
	{ResultAlreadyAccepting, "the session has a `STREAM FORWARD`"},
	{ResultCantReachPeer, "the peer is silent or refuses the stream"},
	{ResultDuplicatedDest, "another session has this Destination"},
	{ResultDuplicatedID, "another session has this ID"},
	{ResultI2PError, "see `MESSAGE`"},
	{ResultInvalidID, "unknown or malformed ID"},
	{ResultInvalidKey, "malformed Destination or keys"},
	{ResultKeyNotFound, "unknown name"},
	{ResultLeaseSetNotFound, "no LeaseSet for `OPTIONS=true`"},
	{ResultNoVersion, "no common version"},
	{ResultPeerNotFound, "the peer has no LeaseSet"},
	{ResultTimeout, "timed out"},
}
