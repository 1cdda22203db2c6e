package oneleaserouters

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// This file has the machines of TestDownloadsContinue.

const (
	// commonFile is the same on all machines. localFile has the same size and time on all, but one byte differs.
	commonFile = "common.bin"
	localFile  = "local.bin"
	fileSize   = 3_000_017
	// localByte is the offset of that byte. A visitor has received it before its machine is lost.
	localByte = 200_000

	fileDrainLimit = "3s"
	webServerAddr  = "127.0.0.1:8080"
)

// fileServices is the file of "onelease up", given the directory of the files, the web server's address and the plugin.
const fileServices = `service = [
  { builtin = "site", settings = { root = %[1]q } },
  { builtin = "proxy", settings = { target = "http://%[2]s", port = 8081 } },
  { path = %[3]q, env = { FILES = %[1]q }, unmanaged-data = true },
]
`

// A fileService is a service that serves a machine's files.
type fileService struct {
	name string
	port int
}

// A fileMachine is a machine with files. Its page is its name.
type fileMachine struct {
	*machine
	name         string
	root         string
	localContent []byte
}

// A fileProgram is what the machines of a cluster run.
type fileProgram struct {
	name        string
	firstNumber int // of its five namespaces
	// services has an entry for each download of a visitor. Every second one has a range.
	services []fileService
	// prepare sets the machine's command, given the path of testdata/files.
	prepare func(m *fileMachine, files string)
}

var filePrograms = []fileProgram{
	{"up", 61, []fileService{{"site", 80}, {"proxy", 8081}, {"plugin", 8082}}, (*fileMachine).prepareUp},
	{"linked", 71, []fileService{{"linked", 8082}, {"linked", 8082}}, (*fileMachine).prepareLinked},
}

func (m *fileMachine) prepareUp(plugin string) {
	var ln net.Listener
	var err error
	m.ns.Do(m.t, func() { ln, err = net.Listen("tcp", webServerAddr) })
	testkit.Check(m.t, err)
	m.t.Cleanup(func() { ln.Close() })
	files := http.FileServer(http.Dir(m.root))
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"file"`) // the same for all content, so that only the bytes can differ
		files.ServeHTTP(w, r)
	}))

	config := testkit.TempFile(m.t, "up.toml", fmt.Sprintf(fileServices, m.root, webServerAddr, plugin), 0o644)
	m.args = []string{m.program, "up", "--config", config, "--router", "a=" + m.edge.Dir(), "--hops", "1"}
}

func (m *fileMachine) prepareLinked(program string) {
	m.args = []string{"env", "FILES=" + m.root, program, "--edge", m.edge.Dir()}
}

// writeFiles gives commonFile another time on each machine, as copying it there would.
func (m *fileMachine) writeFiles(index int) {
	m.localContent = bytes.Clone(commonContent())
	m.localContent[localByte] += byte(1 + index)

	built := time.Now().Add(-48 * time.Hour).Truncate(24 * time.Hour)
	write := func(name string, content []byte, modified time.Time) {
		path := filepath.Join(m.root, name)
		testkit.WriteFile(m.t, path, string(content), 0o644)
		testkit.Check(m.t, os.Chtimes(path, modified, modified))
	}
	write("index.html", []byte(m.name), built)
	write(localFile, m.localContent, built)
	write(commonFile, commonContent(), built.Add(time.Duration(index)*time.Minute))
}

// A fileCluster is three machines that run one program.
type fileCluster struct {
	t        testing.TB
	machines []*fileMachine
}

// startFileCluster returns while the second and the third machine are joining.
func (w *testNetwork) startFileCluster(program fileProgram) *fileCluster {
	c := &fileCluster{t: w.t}
	files := programs.Build(w.t, "test/oneleaserouters/testdata/files")
	for i, name := range []string{"east", "north", "west"} {
		m := &fileMachine{machine: w.newMachine(program.firstNumber + i), name: name, root: w.t.TempDir()}
		testkit.Check(w.t, m.edge.Hide()) // or visitors would lose their own tunnels with it
		m.writeFiles(i)
		program.prepare(m, files)
		m.args = append(m.args, "--dir", m.dir, "--name", name, "--cluster", m.address, "--drain-limit", fileDrainLimit)
		c.machines = append(c.machines, m)
	}

	first := c.machines[0]
	first.powerOn()
	first.awaitStatus("up is ready")
	token := testkit.Must(first.ns.Command(w.program, "cluster", "invite", "--dir", first.dir, "--role", "node", "--uses", "2").Output())
	tokenFile := testkit.TempFile(w.t, "token", string(token), 0o600)
	for _, m := range c.machines[1:] {
		m.powerOn("--join", tokenFile)
	}
	return c
}

// awaitWhole waits until the cluster can lose any machine.
func (c *fileCluster) awaitWhole() {
	c.t.Helper()
	for _, m := range c.machines {
		m.awaitStatus("up is ready", "1 more failure", "3 of 3 are connected with a working router", "3 of 3 up")
	}
}

// status returns the leader's status. All machines must be up.
func (c *fileCluster) status() (status rolestatus.ClusterStatus) {
	c.t.Helper()
	first := c.machines[0]
	testkit.Until(c.t, "the leader names an owner", func() bool {
		output, err := first.ns.Command(first.program, "status", "--json", "--dir", first.dir, "--destination", controlplane.FirstDestination).Output()
		return err == nil && json.Unmarshal(output, &status) == nil && status.Owner != ""
	})
	return status
}

func (c *fileCluster) owner() *fileMachine {
	c.t.Helper()
	name := c.status().Owner
	i := slices.IndexFunc(c.machines, func(m *fileMachine) bool { return m.name == name })
	if i < 0 {
		c.t.Fatalf("owner = %q, want a machine's name", name)
	}
	return c.machines[i]
}

// others returns all machines but one.
func (c *fileCluster) others(but *fileMachine) []*fileMachine {
	return slices.DeleteFunc(slices.Clone(c.machines), func(m *fileMachine) bool { return m == but })
}

// inheritances counts the downloads that machines were to continue.
type inheritances struct{ continued, refused int }

var inheritanceSample = regexp.MustCompile(`(?m)^onelease_backend_downloads_total\{.*result="(\w+)".*\} (\d+)$`)

// inheritancesOf returns the sum of the machines' metrics.
func inheritancesOf(machines []*fileMachine) (sum inheritances) {
	for _, m := range machines {
		var metrics string
		testkit.Until(m.t, m.name+" reports its metrics", func() bool {
			metrics = m.ask("/metrics")
			return metrics != ""
		})

		for _, sample := range inheritanceSample.FindAllStringSubmatch(metrics, -1) {
			count := testkit.Must(strconv.Atoi(sample[2]))
			if sample[1] == "continued" {
				sum.continued += count
			} else {
				sum.refused += count
			}
		}
	}
	return sum
}
