package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/vanity"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/operator/keyfile"
)

func keyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Generate, inspect and convert Destination keys",
		Long: `Key manages key files. Each holds the private keys of one Destination, in the format
shared by i2pd (.dat) and Java I2P (eepPriv.dat), or in SAM's base64. All commands read
both formats.

Anyone who has the master key (the Destination's own signing key) controls the
Destination permanently. New files are readable only by you. No command overwrites a key
file, except "onelease key rotate", which replaces a transient key. Only "onelease key
export --output -" prints private keys.`,
		Example: `  onelease key generate site.dat --vanity shop     # a new Destination
  onelease key import /var/lib/i2pd/site.dat site.dat
  onelease key show site.dat`,
	}
	return group(cmd, keyGenerateCommand(), keyImportCommand(), keyExportCommand(), keyShowCommand(), keyOfflineCommand(), keyRotateCommand(), keyRegisterCommand())
}

// formats are the values of --format.
var formats = map[string]i2p.KeyFormat{i2p.KeyBinary.String(): i2p.KeyBinary, i2p.KeyBase64.String(): i2p.KeyBase64}

// A formatFlag chooses the format of a new key file.
type formatFlag struct{ name string }

func (f *formatFlag) add(cmd *cobra.Command, preset i2p.KeyFormat) {
	cmd.Flags().StringVar(&f.name, "format", preset.String(), "`form` of the new file: dat (i2pd and Java I2P) or base64 (SAM)")
}

func (f *formatFlag) get(cmd *cobra.Command) (i2p.KeyFormat, error) {
	return formats[f.name], oneOf(cmd, "format", f.name, "dat", "base64")
}

// A typeFlag chooses the type of a new signing key.
type typeFlag struct{ name string }

func (f *typeFlag) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.name, "type", i2p.SigEd25519.Code(), "signature `type` of the new key, as an I2P name or number, such as ECDSA_SHA256_P256")
}

// get returns the signature type. It rejects Ed25519ph, which is meant for signing files and is not
// valid for a Destination.
func (f *typeFlag) get(cmd *cobra.Command) (i2p.SigType, error) {
	t, err := i2p.ParseSigType(f.name)
	if err != nil || t == i2p.SigEd25519ph {
		return 0, wrongUse(cmd, fmt.Errorf("--type %q: want EdDSA_SHA512_Ed25519 or another I2P signature type, by name or number", f.name))
	}
	return t, nil
}

// twoArgs requires exactly two arguments. The strings first and second name them in error messages.
func twoArgs(first, second string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch len(args) {
		case 0:
			return wrongUse(cmd, fmt.Errorf("no %s given, and no %s", first, second))
		case 1:
			return wrongUse(cmd, fmt.Errorf("no %s given", second))
		case 2:
			return nil
		}
		return wrongUse(cmd, fmt.Errorf("unexpected argument %q: want one %s and one %s", args[2], first, second))
	}
}

// readAnyKeys reads a key file regardless of its mode, or stdin if path is "-".
func readAnyKeys(cmd *cobra.Command, path string) (*i2p.Keys, i2p.KeyFormat, error) {
	var in io.Reader
	if path == "-" {
		in, path = cmd.InOrStdin(), "on stdin"
	} else {
		f, err := os.Open(path)
		if err != nil {
			return nil, 0, fmt.Errorf("read key file: %w", err)
		}
		defer f.Close()
		in = f
	}
	keys, format, err := i2p.ReadKeys(in)
	if err != nil {
		return nil, 0, fmt.Errorf("key file %s: %w", path, err)
	}
	return keys, format, nil
}

// A keyView holds the public properties of a key file.
type keyView struct {
	File          string       `json:"file"`
	Format        string       `json:"format"`      // dat or base64
	Mode          string       `json:"mode"`        // such as 0600; empty for stdin
	Permissions   string       `json:"permissions"` // the problem with the mode, if there is one
	Address       string       `json:"address"`     // b32
	Private       *privateView `json:"private"`     // null if the keys cannot serve a private site
	Destination   string       `json:"destination"` // base64
	SignatureType string       `json:"signature_type"`
	Offline       *offlineView `json:"offline"` // null if the file holds the master key
	// NotInCluster explains why a cluster cannot serve the Destination. It is empty if a cluster
	// can serve it.
	NotInCluster string `json:"not_in_cluster"`
	// Privacy is the kind of private site that the keys belong to.
	Privacy string `json:"privacy,omitempty"`
}

// A privateView holds the b33 addresses that a Destination has as a private site.
type privateView struct {
	WithClientKeys string `json:"with_client_keys"`
	WithoutKeys    string `json:"without_keys"`
}

// An offlineView describes a transient key.
type offlineView struct {
	SignatureType string    `json:"signature_type"`
	Expires       time.Time `json:"expires"`
	Expired       bool      `json:"expired"`
}

// keyViewOf returns the view of keys that were read from or written to path.
func keyViewOf(path string, keys *i2p.Keys, format i2p.KeyFormat) keyView {
	dest := keys.Destination
	v := keyView{
		File:          path,
		Format:        format.String(),
		Address:       dest.Base32(),
		Privacy:       keys.Privacy(),
		Destination:   dest.Base64(),
		SignatureType: dest.SigType().Code(),
	}
	if info, err := os.Stat(path); err == nil && path != "-" {
		v.Mode = fmt.Sprintf("%04o", info.Mode().Perm())
		if err := i2p.CheckKeyFile(path); err != nil {
			v.Permissions = err.Error()
		}
	}
	if blind.CheckKeys(keys) == nil {
		v.Private = &privateView{privacy.Address(dest, blind.X25519), privacy.Address(dest, blind.AddressOnly)}
	}
	if o := keys.Offline; o != nil {
		v.Offline = &offlineView{o.Key.Type.Code(), o.Expires.UTC(), !time.Now().Before(o.Expires)}
		v.NotInCluster = "the key is transient: give the master key"
	}
	return v
}

func (v keyView) text(w io.Writer) {
	rows := [][]string{{"Address", v.Address}}
	if v.Privacy != "" {
		rows = append(rows, []string{"Private", fmt.Sprintf("yes: its site needs private = %q", v.Privacy)})
	}
	if p := v.Private; p != nil {
		rows = append(rows, []string{"If private", p.WithClientKeys + " (x25519, psk)"}, []string{"", p.WithoutKeys + " (address)"})
	}
	rows = append(rows, []string{"Signature", v.SignatureType})
	if v.Offline == nil {
		rows = append(rows, []string{"Key", "master key"})
	} else {
		rows = append(rows, []string{"Key", "transient key, " + v.Offline.SignatureType + ", " + v.Offline.describe(time.Now())})
	}
	rows = append(rows, []string{"Cluster", either(v.NotInCluster == "", "can serve it", "cannot serve it: "+v.NotInCluster)})
	if v.Mode != "" {
		rows = append(rows, []string{"File", fmt.Sprintf("%s, %s, mode %s", v.File, v.Format, v.Mode)})
	}
	if v.Permissions != "" {
		rows = append(rows, []string{"Warning", v.Permissions})
	}
	table(w, rows)
}

// describe returns a description of the key's expiry.
func (o *offlineView) describe(now time.Time) string {
	until := o.Expires.Format("2006-01-02 15:04 MST")
	if o.Expired {
		return "expired on " + until + ": replace it with onelease key rotate"
	}
	return "valid until " + until + " (" + formatDays(o.Expires.Sub(now)) + ")"
}

// formatDays formats a duration, in days if it is at least two days long.
func formatDays(d time.Duration) string {
	if d < 48*time.Hour {
		return span(d.Truncate(time.Minute))
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

var _ view = keyView{}

func keyShowCommand() *cobra.Command {
	var asJSON jsonFlag
	cmd := &cobra.Command{
		Use:   "show FILE",
		Short: "Show the address and key types of a key file",
		Long: `Show prints the public properties of a key file: the b32 address, the b33 addresses that it has
as a private site, the signature type, whether it holds the master key or a transient key and when
that expires, whether a cluster can serve it, and the file mode. "-" reads stdin.

--json adds the full Destination in base64, as address books need it.`,
		Example: `  onelease key show site.dat
  onelease key show site.dat --json`,
		Args: oneArg("file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, format, err := readAnyKeys(cmd, args[0])
			if err != nil {
				return err
			}
			return asJSON.show(cmd, keyViewOf(args[0], keys, format))
		},
	}
	asJSON.add(cmd)
	return cmd
}

// generateFlags holds the flags of the generate command.
type generateFlags struct {
	kind   typeFlag
	format formatFlag
	vanity string
	json   jsonFlag
}

func keyGenerateCommand() *cobra.Command {
	var f generateFlags
	cmd := &cobra.Command{
		Use:   "generate FILE",
		Short: "Generate a new Destination and print its address",
		Long: `Generate creates a Destination, writes its private keys to a new file that only you may
read, and prints the b32 address. There is no other copy: keep a backup offline. The
default type is Ed25519; other types are for programs that need them.

--vanity searches on all cores for an address with a given prefix (a-z and 2-7). On two
cores, four characters take less than a second and six take a minute; each further
character takes 32 times as long. The search varies unused bytes of the Destination, so
the keys are no weaker. The estimated time left does not shrink, because attempts are
independent. An interrupted search writes nothing.`,
		Example: `  onelease key generate site.dat
  onelease key generate site.dat --vanity shop
  onelease cluster init --dir b1 --name b1 --address 10.0.0.1:7660 --keys site.dat`,
		Args: oneArg("file"),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	f.kind.add(cmd)
	f.format.add(cmd, i2p.KeyBinary)
	cmd.Flags().StringVar(&f.vanity, "vanity", "", "`characters` that the address must begin with")
	f.json.add(cmd)
	return cmd
}

func (f *generateFlags) run(cmd *cobra.Command, path string) error {
	kind, err := f.kind.get(cmd)
	if err != nil {
		return err
	}
	format, err := f.format.get(cmd)
	if err != nil {
		return err
	}
	var search *vanity.Search
	if cmd.Flags().Changed("vanity") {
		search, err = vanity.New(f.vanity)
		if err != nil {
			return asUsageError(cmd, err, vanity.ErrPrefix)
		}
	}
	if err := keyfile.CheckCreatable(path); err != nil {
		return err
	}
	keys, err := i2p.GenerateKeysOf(kind)
	if err == nil && search != nil {
		keys, err = findVanity(cmd, search, keys)
	}
	if err != nil {
		return err
	}
	if err := i2p.WriteKeyFile(path, keys, format); err != nil {
		return err
	}
	warnIfReadable(cmd, path)
	if f.json.on {
		return f.json.show(cmd, keyViewOf(path, keys, format))
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), keys.Destination.Base32())
	return err
}

// Progress update intervals. On a terminal, one line is overwritten every terminalInterval.
// Otherwise a new line is printed every logInterval.
const (
	terminalInterval = time.Second
	logInterval      = 10 * time.Second
)

// findVanity searches on all cores and reports progress on stderr. It refuses a search that would
// take years.
func findVanity(cmd *cobra.Command, search *vanity.Search, keys *i2p.Keys) (*i2p.Keys, error) {
	cores := runtime.GOMAXPROCS(0)
	rate := vanity.Rate(keys.Destination) * float64(cores)
	if estimate := search.Takes(rate); estimate > vanity.LongestSearch {
		return nil, wrongUse(cmd, fmt.Errorf("--vanity: %s on average on this machine, at %s addresses/s: give fewer characters", longDuration(estimate), roughCount(rate)))
	}
	p := progress{out: unescaped(cmd.ErrOrStderr()), search: search, started: time.Now(), interval: logInterval}
	if isTerminal(p.out) {
		p.interval = terminalInterval
		p.inPlace = true
	}
	fmt.Fprintf(p.out, "Searching about %s addresses on %s: %s on average.\n",
		roughCount(search.Expected()), quantity.Of(cores, "core"), longDuration(search.Takes(rate)))
	stop := p.start()
	found, err := search.Run(cmd.Context(), keys, cores)
	stop()
	if cmd.Context().Err() != nil {
		return nil, fmt.Errorf("%w: nothing was written", errInterrupted)
	}
	return found, err
}

// A progress reports the progress of a search.
type progress struct {
	out      io.Writer
	search   *vanity.Search
	started  time.Time
	interval time.Duration
	inPlace  bool
}

// start reports progress until stop is called.
func (p *progress) start() (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(p.interval)
		defer ticker.Stop()
		shown := false
		for {
			select {
			case now := <-ticker.C:
				p.show(now)
				shown = true
			case <-quit:
				if shown && p.inPlace {
					fmt.Fprintln(p.out)
				}
				return
			}
		}
	}()
	return func() { close(quit); <-done }
}

func (p *progress) show(now time.Time) {
	line := describeSearch(float64(p.search.Tried()), p.search.Expected(), now.Sub(p.started))
	if p.inPlace {
		fmt.Fprint(p.out, "\r"+line+"\x1b[K")
	} else {
		fmt.Fprintln(p.out, line)
	}
}

// describeSearch returns a one-line summary of a search. The search is memoryless: however long it
// has run, the expected remaining time is the same as at the start.
func describeSearch(tried, expected float64, elapsed time.Duration) string {
	rate := tried / elapsed.Seconds()
	chance := 100 * (1 - math.Exp(-tried/expected))
	remaining := time.Duration(min(expected/max(rate, 1)*float64(time.Second), math.MaxInt64/2))
	return fmt.Sprintf("%s tried, %s/s; chance so far %.0f %%; about %s more", roughCount(tried), roughCount(rate), chance, longDuration(remaining))
}

// roughCount formats a large number approximately, such as "1.5 million".
func roughCount(n float64) string {
	for _, unit := range []struct {
		size float64
		name string
	}{{1e15, "quadrillion"}, {1e12, "trillion"}, {1e9, "billion"}, {1e6, "million"}, {1e3, "thousand"}} {
		if n >= unit.size {
			return fmt.Sprintf("%.3g %s", n/unit.size, unit.name)
		}
	}
	return fmt.Sprintf("%.0f", n)
}

// longDuration formats a duration of any length in a suitable unit.
func longDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Second:
		return "under a second"
	case d < 2*time.Minute:
		return span(d)
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	case d < 2*day:
		return fmt.Sprintf("%.0f hours", d.Hours())
	case d < 2*365*day:
		return fmt.Sprintf("%.0f days", d.Hours()/24)
	}
	return fmt.Sprintf("%.0f years", d.Hours()/24/365)
}

func keyImportCommand() *cobra.Command {
	var (
		format formatFlag
		asJSON jsonFlag
	)
	cmd := &cobra.Command{
		Use:   "import SOURCE FILE",
		Short: "Copy another program's keys to a private key file",
		Long: `Import reads i2pd's .dat, Java I2P's eepPriv.dat, or SAM's base64 (the PRIV of DEST
GENERATE), checks that the keys match, and writes them to a new file that only you may
read. "-" reads stdin.

The Destination stays the same. Do not let the other program serve it at the same time:
the two would overwrite each other's LeaseSets.`,
		Example: `  onelease key import /var/lib/i2pd/site.dat site.dat
  onelease key import - site.dat < site.b64`,
		Args: twoArgs("source", "new file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			form, err := format.get(cmd)
			if err != nil {
				return err
			}
			keys, _, err := readAnyKeys(cmd, args[0])
			if err != nil {
				return err
			}
			keys = withStoredPrivacy(cmd, keys, sitestate.ProcessDir(filepath.Dir(args[0])))
			if err := i2p.WriteKeyFile(args[1], keys, form); err != nil {
				return err
			}
			if err := checkExposed(args[0]); err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %v\n", err)
			}
			warnIfReadable(cmd, args[1])
			return asJSON.show(cmd, keyViewOf(args[1], keys, form))
		},
	}
	format.add(cmd, i2p.KeyBinary)
	asJSON.add(cmd)
	return cmd
}

// checkExposed returns the error of i2p.CheckKeyFile if other users can access the file, and
// otherwise nil.
func checkExposed(path string) error {
	if err := i2p.CheckKeyFile(path); errors.Is(err, i2p.ErrPermissions) {
		return err
	}
	return nil
}

func keyExportCommand() *cobra.Command {
	var (
		format formatFlag
		output string
		asJSON jsonFlag
		stored siteKeysFlags
		drop   string
	)
	cmd := &cobra.Command{
		Use:   "export {FILE | --site NAME} --output NEW",
		Short: "Write the private keys for another program",
		Long: `Export writes the private keys of a key file to a new file that only you may read: in
SAM's base64, or with --format dat in the format of i2pd and Java I2P. FILE itself must
be readable only by you.

--site takes the keys of a site from the directory of any of its machines, even if the site was
removed, and writes the format dat by default. Encrypted keys need their passphrase.

A private site's keys say that it is private, and Onelease refuses to serve them publicly.
--drop private writes a copy that starts a public site in a new directory.

--output - writes them to stdout for a pipe. It refuses to write to a terminal.`,
		Example: `  onelease key export site.dat --output site.b64
  onelease key export site.b64 --format dat --output site.dat
  onelease key export site.dat --output - | age -p > site.age
  onelease key export --site blog --dir site-1 --output blog.dat`,
		Args: stored.checkArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if stored.site != "" && !cmd.Flags().Changed("format") {
				format.name = i2p.KeyBinary.String()
			}
			form, err := format.get(cmd)
			if err != nil {
				return err
			}
			if err := requireFlag(cmd, "output", "name a new file, or - for stdout"); err != nil {
				return err
			}
			if drop != "" && drop != "private" {
				return wrongUse(cmd, fmt.Errorf("--drop %.80q: want private", drop))
			}

			var keys *i2p.Keys
			if stored.site == "" {
				keys, err = keyfile.Read(args[0])
			} else {
				keys, err = stored.read(cmd)
				err = asUsageError(cmd, err, userfile.ErrMistake)
			}
			if err != nil {
				return err
			}

			switch {
			case drop != "":
				keys = keys.WithPrivacy("")
			case stored.site == "":
				keys = withStoredPrivacy(cmd, keys, sitestate.ProcessDir(filepath.Dir(args[0])))
			default:
				keys = withStoredPrivacy(cmd, keys, stored.dir)
			}

			if output == "-" {
				return printKeys(cmd, keys, form)
			}
			_, err = statedir.Use(output, func(path string) (any, error) { return nil, i2p.WriteKeyFile(path, keys, form) })
			if err != nil {
				return err
			}
			warnIfReadable(cmd, output)
			return asJSON.show(cmd, keyViewOf(output, keys, form))
		},
	}
	format.add(cmd, i2p.KeyBase64)
	cmd.Flags().StringVar(&output, "output", "", "the new `file`, or - for stdout")
	cmd.Flags().StringVar(&drop, "drop", "", "`private`: let the copy start a public site")
	stored.add(cmd)
	asJSON.add(cmd)
	return cmd
}

// printKeys writes private keys to stdout, unless that is a terminal.
func printKeys(cmd *cobra.Command, keys *i2p.Keys, format i2p.KeyFormat) error {
	out := unescaped(cmd.OutOrStdout())
	if isTerminal(out) {
		return wrongUse(cmd, errors.New("--output -: stdout is a terminal, where the private keys would stay on the screen; pipe it, or name a file"))
	}
	content := keys.Encode(format)
	defer clear(content)
	_, err := out.Write(content)
	return err
}

// Bounds on the lifetime of a transient key. Less than an hour leaves no time to deploy it, and ten
// years is effectively permanent.
const (
	minTransientLifetime = time.Hour
	maxTransientLifetime = 10 * 365 * 24 * time.Hour
)

// transientFlags holds the type and the lifetime of a new transient key.
type transientFlags struct {
	kind     typeFlag
	duration string
	json     jsonFlag
}

func (f *transientFlags) add(cmd *cobra.Command) {
	f.kind.add(cmd)
	cmd.Flags().StringVar(&f.duration, "for", "", "validity: a `time` such as 90d, 2w or 36h")
	f.json.add(cmd)
}

// check returns the key's type and expiry.
func (f *transientFlags) check(cmd *cobra.Command) (i2p.SigType, time.Time, error) {
	kind, err := f.kind.get(cmd)
	if err != nil {
		return 0, time.Time{}, err
	}
	if err := requireFlag(cmd, "for", "give the validity of the transient key, such as 90d"); err != nil {
		return 0, time.Time{}, err
	}
	d, err := parseLong(f.duration)
	if err == nil && (d < minTransientLifetime || d > maxTransientLifetime) {
		err = errors.New("want 1h to 3650d")
	}
	if err != nil {
		return 0, time.Time{}, wrongUse(cmd, fmt.Errorf("--for %s: %w", f.duration, err))
	}
	return kind, time.Now().Add(d), nil
}

// parseLong parses a Go duration, or a whole number of days or weeks.
func parseLong(s string) (time.Duration, error) {
	for unit, size := range map[string]time.Duration{"d": 24 * time.Hour, "w": 7 * 24 * time.Hour} {
		if number, ok := strings.CutSuffix(s, unit); ok {
			if n, err := strconv.ParseUint(number, 10, 16); err == nil {
				return time.Duration(n) * size, nil
			}
		}
	}
	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, errors.New("want a number with its unit, such as 90d, 2w or 36h")
	}
	return d, nil
}

func keyOfflineCommand() *cobra.Command {
	var (
		f      transientFlags
		format formatFlag
	)
	cmd := &cobra.Command{
		Use:   "offline OWN NEW --for TIME",
		Short: "Create a transient key, so that the master key can stay offline",
		Long: `Offline generates a transient key, signs it for a limited time with the master key in
OWN, and writes the transient key and its signature to NEW. A server needs only NEW, so
OWN can stay on an offline machine. A stolen NEW is valid until it expires and cannot be
revoked.

The router must accept sessions signed by a transient key. Over I2CP, Java I2P does and
i2pd does not, so "onelease sam" cannot serve them on i2pd. A cluster needs the master
key: only its balancers hold it, encrypted, and backends get transient keys
automatically.`,
		Example: `  onelease key offline site.dat site-2027.dat --for 90d
  onelease key offline site.dat site-2027.b64 --for 90d --format base64`,
		Args: twoArgs("file with the master key", "new file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			kind, expires, err := f.check(cmd)
			form, formatErr := format.get(cmd)
			if err := cmp.Or(err, formatErr); err != nil {
				return err
			}
			master, err := keyfile.ReadMaster(args[0])
			if err != nil {
				return err
			}
			keys, err := keyfile.Transient(master, kind, expires)
			if err != nil {
				return err
			}
			if err := i2p.WriteKeyFile(args[1], keys, form); err != nil {
				return err
			}
			warnIfReadable(cmd, args[1])
			return f.json.show(cmd, keyViewOf(args[1], keys, form))
		},
	}
	f.add(cmd)
	format.add(cmd, i2p.KeyBinary)
	return cmd
}

func keyRotateCommand() *cobra.Command {
	var (
		f          transientFlags
		masterFile string
	)
	cmd := &cobra.Command{
		Use:   "rotate FILE --own OWN --for TIME",
		Short: "Replace the transient key in a file",
		Long: `Rotate generates a new transient key, as "onelease key offline" does, and atomically
replaces the one in FILE. The address stays the same. Copies of the old key remain valid
until they expire. Restart the programs that use FILE.

This affects signing keys only. A cluster changes the encryption key in its LeaseSets
only after a loss, and only if its policy says so ("onelease cluster policy set
--rotation").`,
		Example: `  onelease key rotate site-2027.dat --own /media/stick/site.dat --for 90d`,
		Args:    oneArg("file with a transient key"),
		RunE: func(cmd *cobra.Command, args []string) error {
			kind, expires, err := f.check(cmd)
			if err != nil {
				return err
			}
			if err := requireFlag(cmd, "own", "name the file with the master key"); err != nil {
				return err
			}
			old, form, err := readAnyKeys(cmd, args[0])
			if err != nil {
				return err
			}
			keys, err := keyfile.Rotate(args[0], old, masterFile, kind, expires)
			if err != nil {
				return err
			}
			if err := i2p.ReplaceKeyFile(args[0], keys, form); err != nil {
				return err
			}
			return f.json.show(cmd, keyViewOf(args[0], keys, form))
		},
	}
	f.add(cmd)
	cmd.Flags().StringVar(&masterFile, "own", "", "`file` with the master key")
	return cmd
}
