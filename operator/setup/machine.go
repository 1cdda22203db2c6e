// Package setup makes a machine with a packaged i2pd serve its sites through Onelease, and reverts that.
//
//	machine, err := setup.Local()
//	plan, err := machine.Plan(ctx, setup.Options{Cluster: "10.0.0.1:7660"})
//	plan.Describe(os.Stdout)
//	err = plan.Apply(ctx, os.Stdout)
//
// Planning changes nothing. A plan is the difference between the machine and the goal, so there is no
// record of earlier runs. DESIGN.md gives the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/routerenv"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/doctor"
)

// The units that setup controls.
const (
	i2pdUnit    = "i2pd.service"
	siteUnit    = "onelease-up@site.service"
	addressUnit = "onelease-edge-address.service"
)

// The paths of the package, and those that setup adds.
const (
	etcDir          = "/etc/onelease"
	configFile      = etcDir + "/up-site.toml"
	tokenFile       = etcDir + "/token"
	stateDir        = "/var/lib/onelease/site"
	pluginsDir      = "/var/lib/onelease/plugins"
	lockDir         = "/run/onelease-setup"
	packageDropIn   = "/usr/share/onelease/systemd/edge.conf"
	edgeDropIn      = "/etc/systemd/system/" + siteUnit + ".d/edge.conf"
	keysDropIn      = "/etc/systemd/system/" + siteUnit + ".d/setup-hide-keys.conf"
	addressDropIn   = "/etc/systemd/system/" + siteUnit + ".d/setup-address.conf"
	restartDropIn   = "/etc/systemd/system/" + i2pdUnit + ".d/onelease-restart.conf"
	resourcesDropIn = "/etc/systemd/system/" + i2pdUnit + ".d/onelease-resources.conf"
	umaskDropIn     = "/etc/systemd/system/" + i2pdUnit + ".d/onelease-setup.conf"
)

// An owner is a user and a group.
type owner struct{ uid, gid int }

// A Machine is the machine to set up. Tests replace its parts.
type Machine struct {
	root      string // precedes the paths above
	admin     owner  // root
	service   owner  // the user onelease
	systemctl func(ctx context.Context, args ...string) (string, error)
	siteLog   func(ctx context.Context, since time.Time) string
	readEdge  func(pid int) (*edgedir.Edge, error)
	addresses func() ([]netip.Addr, error)
	doctor    func(context.Context, doctor.Config) doctor.Report
	report    func(ctx context.Context, control string) (admin.Report, error)
	status    func(ctx context.Context, control string) (upprocess.Status, error)

	// listen and dial open a socket, and close it again.
	listen func(address string) error
	dial   func(ctx context.Context, network, address string) error
	// connect is clustermember.Restoration.Dial.
	connect func(ctx context.Context, address string) (net.Conn, error)
	// unitMay runs test(1) as the unit's user, with further groups.
	unitMay             func(ctx context.Context, operator, path string, groups []string) bool
	clockIsSynchronized func() bool
}

// Prepared returns the configuration file and the state directory that setup has prepared on this
// machine, or empty strings.
func Prepared() (config, dir string, err error) {
	dir, err = statedir.InConfig(configFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", "", nil
	case errors.Is(err, fs.ErrPermission):
		return "", "", fmt.Errorf("%s: permission denied: run this command with sudo, or give --dir", etcDir)
	}
	return configFile, cmp.Or(dir, stateDir), nil // the status must work while the file has a mistake
}

// Local returns this machine, or the reason why setup cannot work on it.
func Local() (*Machine, error) {
	const manual = "; docs/edges.md has the steps for other machines"
	if !userfile.Exists("/run/systemd/system") {
		return nil, errors.New("setup needs systemd" + manual)
	}
	account, err := user.Lookup("onelease")
	if err != nil || !userfile.Exists(packageDropIn) {
		return nil, errors.New("setup needs the Debian package: run make package, and install the newest dist/onelease_*.deb" + manual)
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("setup reads i2pd's keys and controls units: run it with sudo")
	}
	uid, uidErr := strconv.Atoi(account.Uid)
	gid, gidErr := strconv.Atoi(account.Gid)
	return &Machine{
		service:             owner{uid, gid},
		systemctl:           systemctl,
		siteLog:             siteLog,
		readEdge:            edgedir.ReadProcess,
		addresses:           routerenv.System{}.Addresses,
		doctor:              doctor.Run,
		status:              upprocess.Ask,
		listen:              listen,
		dial:                dial,
		connect:             longhaul.Dial,
		unitMay:             owner{uid, gid}.may,
		clockIsSynchronized: clockIsSynchronized,
		report: func(ctx context.Context, control string) (admin.Report, error) {
			client := admin.Client{Addr: admin.Unix + control}
			return client.Report(ctx)
		},
	}, errors.Join(uidErr, gidErr)
}

func (h *Machine) path(name string) string { return filepath.Join(h.root, name) }

// firstUnprivilegedPort is the lowest port that the unit may open.
const firstUnprivilegedPort = 1024

func listen(address string) error {
	ln, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer ln.Close()
	if port := ln.Addr().(*net.TCPAddr).Port; port < firstUnprivilegedPort {
		return fmt.Errorf("the unit may not open port %d: choose one from %d", port, firstUnprivilegedPort)
	}
	return nil
}

func dial(ctx context.Context, network, address string) error {
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// may implements Machine.unitMay. Setup adds the group i2pd.
func (o owner) may(ctx context.Context, operator, path string, groups []string) bool {
	var ids []string
	if account, err := user.LookupId(strconv.Itoa(o.uid)); err == nil {
		ids, _ = account.GroupIds() // the primary group remains
	}
	for _, name := range append(slices.Clip(groups), "i2pd") {
		if group, err := user.LookupGroup(name); err == nil {
			ids = append(ids, group.Gid)
		}
	}

	cmd := exec.CommandContext(ctx, "test", operator, path)
	cmd.Dir = "/"
	runAs(cmd, o, ids)
	return cmd.Run() == nil
}

func systemctl(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "systemctl", args...).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && len(failed.Stderr) > 0 {
		err = errors.New(strings.Join(strings.Fields(string(failed.Stderr)), " "))
	}
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}

// siteLog returns the site's last lines in the journal, or "" if there is none.
func siteLog(ctx context.Context, since time.Time) string {
	from := "--since=" + since.UTC().Format("2006-01-02 15:04:05.000000 UTC")
	out, _ := exec.CommandContext(ctx, "journalctl", "--quiet", "--lines=5", from, "--output=cat", "_SYSTEMD_UNIT="+siteUnit).Output()
	return strings.TrimSpace(string(out))
}

// A unitState is the part of "systemctl show" that setup uses.
type unitState struct {
	active, enabled bool
	pid             int
	umask           uint64
	staysDown       bool // it is not restarted after a crash
	// openFiles and memory are its limits, or 0 if it has none.
	openFiles, memory int64
}

// A sandbox describes what a unit can see.
type sandbox struct {
	// hidden are directories that it cannot see, except for the paths in bound.
	hidden, bound []string
	groups        []string
}

func (h *Machine) sandbox(ctx context.Context, name string) (s sandbox, err error) {
	out, err := h.systemctl(ctx, "show", "--property=ProtectHome,PrivateTmp,BindPaths,BindReadOnlyPaths,SupplementaryGroups", name)
	for line := range strings.Lines(out) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); {
		case key == "ProtectHome" && (value == "yes" || value == "tmpfs"):
			s.hidden = append(s.hidden, "/home", "/root", "/run/user")
		case key == "PrivateTmp" && value != "no":
			s.hidden = append(s.hidden, "/tmp", "/var/tmp")
		case strings.HasPrefix(key, "Bind"):
			for mount := range strings.FieldsSeq(value) {
				source, _, _ := strings.Cut(strings.TrimPrefix(mount, "-"), ":")
				s.bound = append(s.bound, source)
			}
		case key == "SupplementaryGroups":
			s.groups = strings.Fields(value)
		}
	}
	return s, err
}

func (h *Machine) unit(ctx context.Context, name string) (u unitState, err error) {
	out, err := h.systemctl(ctx, "show", "--property=ActiveState,UnitFileState,MainPID,UMask,Restart,LimitNOFILESoft,MemoryMax", name)
	for line := range strings.Lines(out) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "ActiveState":
			u.active = value == "active" || value == "reloading"
		case "UnitFileState":
			u.enabled = value == "enabled"
		case "MainPID":
			u.pid, _ = strconv.Atoi(value) // 0 means that there is no process
		case "Restart":
			u.staysDown = value == "no"
		case "LimitNOFILESoft":
			u.openFiles, _ = strconv.ParseInt(value, 10, 64) // "infinity" gives 0
		case "MemoryMax":
			u.memory, _ = strconv.ParseInt(value, 10, 64)
		case "UMask":
			u.umask, _ = strconv.ParseUint(value, 8, 32)
		}
	}
	return u, err
}

// findEdge returns the running i2pd. Its process comes from systemd, because any user can start one
// with that name and choose the files that setup would edit.
func (h *Machine) findEdge(ctx context.Context, mayBeStopped bool) (*edgedir.Edge, unitState, error) {
	unit, err := h.unit(ctx, i2pdUnit)
	if err != nil {
		return nil, unit, err
	}
	stopped := !unit.active || unit.pid == 0
	if stopped && mayBeStopped {
		if edge := h.configuredEdge(); edge != nil {
			return edge, unit, nil
		}
	}
	if stopped {
		return nil, unit, errors.New(i2pdUnit + " is not running: install i2pd 2.54 or later, and run systemctl start i2pd; docs/edges.md covers an i2pd that systemd does not run")
	}
	edge, err := h.readEdge(unit.pid)
	if err != nil {
		return nil, unit, fmt.Errorf("%s: %w", i2pdUnit, err)
	}
	if edge.ConfigErr != nil {
		return nil, unit, fmt.Errorf("found no configuration of i2pd: %w; create that file, and restart i2pd", edge.ConfigErr)
	}
	if strings.HasPrefix(edge.Dir, "/proc/") || strings.HasPrefix(edge.ConfigFile, "/proc/") {
		return nil, unit, errors.New("i2pd runs in a container, or with relative paths: follow docs/edges.md instead")
	}
	return edge, unit, nil
}

// configuredEdge returns the edge of the site's configuration, or nil. Without i2pd's command line, its
// files are found through the links in its data directory. An undo only reverts marked lines there.
func (h *Machine) configuredEdge() *edgedir.Edge {
	text, _ := readText(h.path(configFile)) // without the file there is no router
	cfg, _ := (&Plan{host: h}).decode(text)
	for _, r := range cfg.OwnRouters {
		if edge, err := edgedir.Read(r.Edge); r.Name == routerName && err == nil && edge.ConfigErr == nil {
			return edge
		}
	}
	return nil
}
