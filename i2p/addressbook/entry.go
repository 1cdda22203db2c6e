package addressbook

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
)

// maxName is the maximum length of a host name, including ".i2p" ("Naming and Address Book", naming
// rules).
const maxName = 67

var namePattern = regexp.MustCompile(`^(?:[a-z0-9](?:[a-z0-9-]*[a-z0-9])?\.)+i2p$`)

// checkName returns an error unless name is a lower-case host name that an address book can hold.
func checkName(name string) error {
	switch {
	case len(name) > maxName || !namePattern.MatchString(name):
		return fmt.Errorf("%.70q is not an I2P host name: want at most %d of a-z, 0-9, \"-\" and \".\", such as example.i2p", name, maxName)
	case strings.HasSuffix("."+name, ".b32.i2p"):
		return fmt.Errorf("%q is a b32 address, not a host name", name)
	}
	return nil
}

// reserved reports whether routers reserve a name for their own use, so that no feed may list it.
func reserved(name string) bool {
	return slices.ContainsFunc([]string{"proxy", "router", "console", "mail"}, func(r string) bool {
		return strings.HasSuffix("."+name, "."+r+".i2p")
	})
}

// Registration returns the signed line that a name service needs to register name for the
// Destination. The line is the Add command of "Addressbook Subscription Feed Commands".
func Registration(name string, keys *i2p.Keys) (string, error) {
	name = i2p.HostName(name)
	if err := checkName(name); err != nil {
		return "", err
	}
	if reserved(name) {
		return "", fmt.Errorf("routers reserve the name %s", name)
	}
	for label := range strings.SplitSeq(name, ".") {
		if strings.Contains(label, "--") && !strings.HasPrefix(label, "xn--") {
			return "", fmt.Errorf("address books refuse the name %s: \"--\" is allowed only in a label that begins with \"xn--\"", name)
		}
	}
	if keys.Offline != nil {
		return "", errors.New("a transient key cannot register a name: use the key file that it was created from")
	}
	line := name + "=" + keys.Destination.Base64()
	sig, err := keys.Sign([]byte(line))
	if err != nil {
		return "", err
	}
	return line + "#!sig=" + i2p.Base64.EncodeToString(sig), nil
}

// An entry is a line of a hosts.txt file.
type entry struct {
	name string
	dest i2p.Destination
	// replaces is the name's previous Destination, if that has signed the change to dest. Otherwise
	// it is zero.
	replaces i2p.Destination
}

// parseEntry parses "name=destination", optionally followed by a comment or by "#!" and a signed
// command.
func parseEntry(line string) (e entry, err error) {
	head, comment, _ := strings.Cut(line, "#")
	name, dest, ok := strings.Cut(head, "=")
	if !ok {
		return e, errors.New("want NAME=DESTINATION")
	}
	e.name = strings.Clone(i2p.HostName(strings.TrimSpace(name))) // a substring would keep the whole file in memory
	if err := checkName(e.name); err != nil {
		return e, err
	}
	e.dest, err = i2p.ParseDestinationBase64(strings.TrimSpace(dest))
	if err != nil {
		return e, err
	}
	if command, ok := strings.CutPrefix(comment, "!"); ok {
		err = e.verify(head, command)
	}
	return e, err
}

// verify checks the signatures of a command, and sets e.replaces.
func (e *entry) verify(head, command string) error {
	options := map[string]string{}
	for option := range strings.SplitSeq(command, "#") {
		key, value, _ := strings.Cut(option, "=")
		if _, ok := options[key]; ok {
			return fmt.Errorf("duplicate key %.20q", key)
		}
		options[key] = value
	}
	if _, signed := options["sig"]; !signed {
		return nil // an unsigned command is treated like a plain line
	}
	if err := takeSignature(head, options, "sig", e.dest); err != nil {
		return err
	}
	if action := options["action"]; action != "changedest" && action != "adddest" {
		return nil
	}
	old, err := i2p.ParseDestinationBase64(options["olddest"])
	if err == nil {
		err = takeSignature(head, options, "oldsig", old)
	}
	if err == nil {
		e.replaces = old
	}
	return err
}

// takeSignature removes a signature from options, and verifies it over head and the remaining
// options.
func takeSignature(head string, options map[string]string, key string, signer i2p.Destination) error {
	sig, err := i2p.Base64.DecodeString(options[key])
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	delete(options, key)
	signed := []byte(head)
	separator := "#!"
	for _, k := range slices.Sorted(maps.Keys(options)) {
		signed = fmt.Appendf(signed, "%s%s=%s", separator, k, options[k])
		separator = "#"
	}
	if err := signer.SigningKey().Verify(signed, sig); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// maxLine is far more than a command with two Destinations and two signatures needs.
const maxLine = 8 << 10

// parseHosts returns the entries of a hosts.txt file, and an error for its first invalid line. The
// file may have any encoding that userfile.Text accepts.
func parseHosts(text string) (entries []entry, skipped error) {
	number := 0
	for line := range strings.Lines(string(userfile.Text([]byte(text)))) {
		number++
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		e, err := entry{}, errLong
		if len(line) <= maxLine {
			e, err = parseEntry(line)
		}
		if err == nil {
			entries = append(entries, e)
		} else if skipped == nil {
			skipped = fmt.Errorf("line %d: %w", number, err)
		}
	}
	return entries, skipped
}

var errLong = errors.New("too long")
