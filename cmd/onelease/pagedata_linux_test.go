package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestPageOfASiteWithData has a browser follow a site that depends on one of three machines.
func TestPageOfASiteWithData(t *testing.T) { followDataPages(t, false) }

// TestPageOfAReplicatedSite does the same with replicate-data.
func TestPageOfAReplicatedSite(t *testing.T) { followDataPages(t, true) }

// A watchedDataCluster is a dataCluster with status pages.
type watchedDataCluster struct {
	*dataCluster
	addresses map[string]string
}

// startsOnceReleased keeps a plugin from serving while its data has the file "hold".
const startsOnceReleased = `while [ -e hold ]; do [ -e waiting ] || touch waiting; sleep 0.1; done; rm -f waiting`

func followDataPages(t *testing.T, isReplicated bool) {
	chromium := needChromium(t)
	c := &watchedDataCluster{
		dataCluster: &dataCluster{edgeWorld: newEdgeWorld(t), machines: map[string]*upMachine{}},
		addresses:   map[string]string{},
	}

	pages := map[string]any{}
	for _, name := range []string{"east", "north", "west"} {
		c.addresses[name] = testkit.ReserveAddr(t)
		args := []string{"--admin", c.addresses[name]}
		if name != "east" {
			args = append(args, "--join", c.machines["east"].invite(1))
		}
		c.add(name, args...)

		dir := c.machines[name].dir
		awaitStatus(t, dir, "Status page")
		pages[name] = map[string]string{"url": "http://" + c.addresses[name] + "/", "token": testkit.Must(admin.ReadToken(filepath.Join(dir, admin.TokenFile)))}
	}
	c.awaitWhole()

	do(t, c.deploying("east", eagerJournal(t, startsOnceReleased), fmt.Sprint("replicate-data = ", isReplicated))...)
	runBrowser(t, "data.mjs", map[string]any{"chromium": chromium, "machines": pages, "isReplicated": isReplicated}, c.act)
}

// isServed reports whether a new visitor gets a page in time.
func (c *dataCluster) isServed(timeout time.Duration) bool {
	visitor := ct.Must(c.hosting.Open(c.Context(), onelease.Opening{}))
	defer visitor.Close()
	_, err := ct.GetByName(visitor.Host(), destinationIn(c.machines["east"].dir).Base32(), timeout)
	return err == nil
}

// release lets the plugin start that waits for that.
func (c *watchedDataCluster) release() {
	testkit.Until(c.T, "a plugin waits", func() bool {
		for name := range c.machines {
			if userfile.Exists(filepath.Join(c.dataOf(name), "waiting")) {
				return os.Remove(filepath.Join(c.dataOf(name), "hold")) == nil
			}
		}
		return false
	})
}

// act carries out a script's request. Its first argument names a machine, and the second another or a timeout.
func (c *watchedDataCluster) act(action string, args []string) any {
	name := args[0]
	m := c.machines[name]
	switch action {
	case "status":
		return try(c.T, "", append([]string{"status", "--dir", m.dir}, args[1:]...)...).stdout
	case "visit":
		return c.isServed(testkit.Must(time.ParseDuration(args[1])))
	case "back-up":
		do(c.T, encrypted(c.T, "backup", filepath.Join(c.TempDir(), "backup"), "--dir", m.dir)...)
	case "hold":
		testkit.WriteFile(c.T, filepath.Join(c.dataOf(name), "hold"), "", 0o600)
	case "release":
		c.release()
	case "move":
		start(c.T, c.choosing(args[1], name)...)
	case "kill":
		m.process.kill()
	case "restart":
		c.start(name, "--admin", c.addresses[name])
	default:
		panic(fmt.Sprint("the script requests the unknown action ", action))
	}
	return nil
}
