package upprocess

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// TestRemovedSiteNamesItsData also checks that nobody is advised to move data that a plugin still uses.
func TestRemovedSiteNamesItsData(t *testing.T) {
	p, blog := &Process{cfg: Config{Dir: t.TempDir()}}, []*Site{{name: "blog"}}
	data := plugindata.Of(SiteDir(p.cfg.Dir, "blog"), "notes").Data()
	testkit.WriteFile(t, filepath.Join(data, "notes"), "saved", 0o600)

	for _, test := range []struct {
		state                  string
		running, draining      []*Site
		configured             []SiteConfig
		wantsName, wantsAdvice bool
	}{
		{"running", blog, nil, []SiteConfig{{Name: "blog"}}, false, false},
		{"draining", nil, blog, nil, true, false},
		{"waiting", nil, nil, []SiteConfig{{Name: "blog"}}, true, false},
		{"stopped", nil, nil, nil, true, true},
	} {
		p.revisions.config.Store(&Config{Sites: test.configured})
		var snap admin.Snapshot
		p.checkUnusedData(&snap, test.running, test.draining)
		var text string
		for _, c := range snap.Checks {
			text += c.Text
		}
		if strings.Contains(text, data) != test.wantsName || strings.Contains(text, "move the data away") != test.wantsAdvice {
			t.Errorf("check of a %s site = %q; want its data named: %v, and the advice to move it: %v", test.state, text, test.wantsName, test.wantsAdvice)
		}
	}
}

func TestNewKeysNeedAllMachines(t *testing.T) {
	const current = release.Number + "+1a2b3c4d"
	for _, test := range []struct {
		service     serviceset.Service
		version     string // of a machine that is off
		wantRefused bool
	}{
		{serviceset.Service{ReplicateData: true}, "0.13+88b71341", true},
		{serviceset.Service{Command: []string{"gitea"}}, "0.13+88b71341", true},
		{serviceset.Service{Path: "notes"}, "0.13+88b71341", false},
		{serviceset.Service{ReplicateData: true}, current, false},
		{serviceset.Service{ReplicateData: true}, "", false},
	} {
		list := &nodepb.NodeList{Nodes: []*nodepb.Node{
			{Role: ledger.RoleBalancer, Name: "east", Version: current, State: nodepb.Node_STATE_UP},
			{Role: ledger.RoleBalancer, Name: "west", Version: test.version, State: nodepb.Node_STATE_DOWN},
		}}
		err := checkNewKeys(SiteConfig{Services: []serviceset.Service{test.service}}, list)
		if isRefused := err != nil && strings.Contains(err.Error(), "first upgrade west"); isRefused != test.wantRefused {
			t.Errorf("checkNewKeys of %+v beside %q = %v, want refused = %t", test.service, test.version, err, test.wantRefused)
		}
	}
}
