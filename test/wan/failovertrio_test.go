//go:build linux

package wan

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/ramfile"
)

// edgeStopTimeout is the limit in Debian's i2pd.service.
const edgeStopTimeout = 30 * time.Second

// proxiedSite is a site in the configuration of "onelease up", given its name, key file and target.
const proxiedSite = `[[site]]
name = %q
keys = %q
service = [{ builtin = "proxy", settings = { target = %q } }]
`

// A trio is three machines. They run an Onelease cluster, and on its edges the server tunnels of classic multihoming,
// so each event hits both.
type trio struct {
	*failoverRun
	index   int
	plan    []eventKind
	cluster *site   // has the machines, but no address
	sites   []*site // on the cluster
	classic []*site // as many, each with one key file on all three edges
	files   fileServer
}

func (r *failoverRun) newTrio(index int, plan []eventKind) *trio {
	t := &trio{failoverRun: r, index: index, plan: plan}
	t.cluster = &site{siteKind: siteKinds["cluster"], name: fmt.Sprint("t", index), program: r.program}

	var config, tunnels strings.Builder
	classicKeys := map[string][]byte{}
	for i := range *pairsFlag {
		s, keys := t.newAddress(fmt.Sprint("onelease", i), siteKinds["cluster"])
		t.sites = append(t.sites, s)
		fmt.Fprintf(&config, proxiedSite, s.name, r.write(t.cluster.name+"/"+s.name+".dat", keys), "http://"+originAddr)
		if slices.ContainsFunc(plan, func(kind eventKind) bool { return kind.ServesAlone }) {
			config.WriteString("serve-without-majority = true\n")
		}

		s, keys = t.newAddress(fmt.Sprint("classic", i), siteKinds["i2pd"])
		t.classic = append(t.classic, s)
		classicKeys[s.name] = keys
		tunnels.WriteString(strings.ReplaceAll(serverTunnel, "site", s.name))
	}

	configFile := r.write(t.cluster.name+"/up.toml", []byte(config.String()))
	for i := range t.cluster.machines() {
		origin := http.NewServeMux()
		origin.Handle("/", machineOrigin(machineLabel(i)))
		origin.Handle(filePath, t.files.handler(machineLabel(i)))

		edge := r.addMachine(t.cluster, origin, "--config", configFile).edge
		r.check(edge.router.Hide()) // or visitors would lose their own tunnels with it
		r.write(edge.String()+"/tunnels.conf", []byte(tunnels.String()))
		for name, keys := range classicKeys {
			r.write(edge.String()+"/"+name+".dat", keys)
		}
	}
	return t
}

// newAddress returns a site that has only a name and an address, and its key file's content.
func (t *trio) newAddress(name string, kind siteKind) (*site, []byte) {
	keys, err := i2p.GenerateKeys()
	t.check(err)
	s := &site{siteKind: kind, name: name, b32: keys.Destination.Base32()}
	hash := keys.Destination.Hash()
	t.events.Printf("%s: %s is %s, with the hash %s", t.cluster.name, s.name, s.b32, i2p.Base64.EncodeToString(hash[:]))
	return s, keys.Bytes()
}

func (t *trio) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return t.startMachines(ctx, t.cluster)
}

// command runs onelease on a machine with that machine's --dir, and returns its output, also if it fails.
func (t *trio) command(ctx context.Context, machine *node, args ...string) (output []byte, err error) {
	cmd := exec.CommandContext(ctx, t.program, append(args, "--dir", t.stateDir(machine))...)
	var problems strings.Builder
	cmd.Stderr = &problems
	err = machine.host.Do(func() (err error) {
		output, err = cmd.Output()
		return err
	})
	if err != nil {
		return output, fmt.Errorf("%s: onelease %s: %w: %s", machine, strings.Join(args, " "), err, problems.String())
	}
	return output, nil
}

// shutDown stops a machine's programs as systemd does: first Onelease, and then its edge.
func shutDown(machine *node) {
	machine.Terminate(stopTimeout)
	machine.edge.Terminate(edgeStopTimeout)
}

// powerOff cuts the network first, so that no peer sees a connection close.
func powerOff(machine *node) {
	machine.host.SetBlackHole(true)
	machine.Kill()
	machine.edge.Kill()
}

// setIsolated sets whether the packets between a machine and the others of its trio are dropped.
func (t *trio) setIsolated(machine *node, isIsolated bool) {
	for _, other := range t.cluster.routers {
		if other != machine {
			t.net.SetOneWayCut(machine.host, other.host, isIsolated)
			t.net.SetOneWayCut(other.host, machine.host, isIsolated)
		}
	}
}

func (t *trio) powerOn(machine *node) error {
	machine.host.SetBlackHole(false)
	return errors.Join(t.loseMemory(machine), machine.edge.start(), machine.start())
}

// loseMemory replaces the keys of the files that a machine keeps in memory, which here outlast its power.
func (t *trio) loseMemory(machine *node) error {
	return filepath.WalkDir(t.stateDir(machine), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Name() != ramfile.KeyName {
			return err
		}
		return os.WriteFile(path, []byte(rand.Text()), 0o600)
	})
}

func (t *trio) stateDir(machine *node) string { return filepath.Join(t.dir, machine.String(), "state") }

const (
	failoverPageSize = 5 * kB
	// A feed has a chunk of chunkSize every chunkInterval.
	chunkSize     = kB
	chunkInterval = 2 * time.Second
)

// A machineOrigin is the web server of the machine with that label. It answers /N with a line that names the
// machine and the visitor, a page, and N chunks of a feed.
type machineOrigin string

func (o machineOrigin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var chunks int
	_, _ = fmt.Sscanf(r.URL.Path, "/%d", &chunks) // a health check gets a page
	page := fmt.Appendf(nil, "%s %s\n", o, r.Header.Get("X-I2P-DestB32"))
	page = append(page, content[:failoverPageSize]...)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", fmt.Sprint(len(page)+chunks*chunkSize))
	_, _ = flusher{w}.Write(page) // the visitor reports errors
	for i := 0; i < chunks && sleep(r.Context(), chunkInterval); i++ {
		_, _ = flusher{w}.Write(content[i*chunkSize:][:chunkSize])
	}
}

// parseOriginLine returns the names at the start of a machineOrigin's response, or empty ones if they have not arrived.
func parseOriginLine(body string) (machine, visitor string) {
	line, _, complete := strings.Cut(body, "\n")
	if !complete {
		return "", ""
	}
	machine, visitor, _ = strings.Cut(line, " ")
	return machine, visitor
}
