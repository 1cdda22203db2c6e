package docs

import (
	"reflect"
	"strings"
	"testing"
)

const samplePage = `# A page

Text, and in it ` + "`onelease not-this`" + `.

    onelease key generate site.dat     # a comment
    onelease cluster members

    Destination  abc...xyz.b32.i2p
    LeaseSet     6 leases

Then

    for n in 1 2; do
        onelease invite r-$n
    done

    (umask 077; head -c 18 /dev/urandom > p)
    podman run \
        onelease
    cat > f <<EOF
    onelease is text here
    EOF

` + "```go\nonelease()\n```\n\n```sh\nmake demo\n```\n" + `
- In a list

      onelease status --admin x

    picture [onelease]
`

// TestSteps checks that commands are distinguished from shown output and include their continuation
// lines.
func TestSteps(t *testing.T) {
	var got []string
	for _, s := range Steps(samplePage) {
		if s.Command != "" {
			got = append(got, "$ "+s.Command)
		} else {
			got = append(got, strings.Join(s.Shown, "\n"))
		}
		if line := strings.Split(samplePage, "\n")[s.Line-1]; !strings.Contains(line, strings.TrimSpace(s.Start())) {
			t.Errorf("step %q has Line = %d, but that line is %q", s.Start(), s.Line, line)
		}
	}
	want := []string{
		"$ onelease key generate site.dat     # a comment",
		"$ onelease cluster members",
		"Destination  abc...xyz.b32.i2p\nLeaseSet     6 leases",
		"$ for n in 1 2; do\n    onelease invite r-$n\ndone",
		"$ (umask 077; head -c 18 /dev/urandom > p)",
		"$ podman run \\\n    onelease",
		"$ cat > f <<EOF\nonelease is text here\nEOF",
		"$ make demo",
		"$ onelease status --admin x",
		"picture [onelease]",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("steps\n%s\nwant\n%s", strings.Join(got, "\n---\n"), strings.Join(want, "\n---\n"))
	}
}

// TestFits checks that only numbers, addresses and spacing may differ from the shown output.
func TestFits(t *testing.T) {
	output := "\nDestination  " + strings.Repeat("a", 52) + ".b32.i2p\nother\nLeaseSet   3 leases, 15 s old\nok    tunnels: it built some\n"
	for _, test := range []struct {
		shown     string
		wantMatch bool
	}{
		{"Destination abc...xyz.b32.i2p\n...\nLeaseSet  6 leases, 5 s old", true},
		{"ok    tunnels: it built some", true},
		{"Destination  ...", true},
		{"LeaseSet  6 leases, 5 s old\nDestination abc...xyz.b32.i2p", false},
		{"LeaseSet  6 leases", false},
		{"ok tunnels: it built 3", false},
		{"other\nother", false},
		{"netDB  not looked up yet\nother", true},
	} {
		if err := (expectedOutput{lines: strings.Split(test.shown, "\n"), except: "netDB"}).match(output); (err == nil) != test.wantMatch {
			t.Errorf("match with shown lines %q = %v, want match = %v", test.shown, err, test.wantMatch)
		}
	}
}
