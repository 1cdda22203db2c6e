package plugin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/lib/confine"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// A confined process keeps the view of the file system that it started with. This file decides what it gets, and
// when that is worth a restart.

// errOutdatedView is no failure of the plugin.
var errOutdatedView = errors.New("plugin needs a new view of the file system")

// confine sets the instance's view unless it is to run unconfined, and returns the function that starts cmd.
func (i *instance) confine(cmd *exec.Cmd) (start func() error, err error) {
	if i.spec.hidden == nil || !confine.Supported() {
		return cmd.Start, nil
	}
	hidden := slices.Concat(i.spec.hidden(), slices.Collect(maps.Keys(userfile.ProtectedPaths())), []string{i.s.cfg.Dir, i.s.cfg.TempDir})
	shown := append(i.spec.settingPaths(), i.spec.path, i.dir)
	if i.s.cfg.Dir != "" {
		shown = append(shown, plugindata.Dir(i.s.cfg.Dir).Data())
	}
	i.view = confine.NewView(hidden, shown)

	if i.view.Splits("/tmp") {
		temp := filepath.Join(i.dir, "tmp")
		if err := os.Mkdir(temp, 0o700); err != nil {
			return nil, fmt.Errorf("create the plugin's temporary directory: %w", err)
		}
		cmd.Env = append(cmd.Env, "TMPDIR="+temp)
	}
	return func() error { return i.view.Start(cmd) }, nil
}

// settingPaths returns the absolute paths among the settings. The operator has meant the plugin to use those.
func (s *spec) settingPaths() []string {
	settings, _ := tomlconf.ParseTable(s.settings) // the plugin reports invalid ones
	return pathsIn(map[string]any(settings))
}

// canUse reports whether the instance's view has the paths in the settings of next.
func (i *instance) canUse(next *spec) bool {
	return i.view == nil || !i.view.Lacks(next.settingPaths())
}

func pathsIn(value any) (paths []string) {
	switch v := value.(type) {
	case string:
		if filepath.IsAbs(v) {
			return []string{v}
		}
	case []any:
		for _, element := range v {
			paths = append(paths, pathsIn(element)...)
		}
	case map[string]any:
		return pathsIn(slices.Collect(maps.Values(v)))
	}
	return paths
}

// resolverFiles are read again by running programs, which fail to resolve names without any other sign.
var resolverFiles = []string{"/etc/resolv.conf", "/etc/hosts"}

// watchView closes i.outdated once the instance should be restarted for a new view.
func (i *instance) watchView(ctx context.Context) {
	for i.view != nil && retry.Sleep(ctx, i.s.timing.view) {
		if reason := i.reasonForNewView(); reason != "" {
			i.log.Info("restarting plugin for a new view of the file system", "reason", reason)
			close(i.outdated)
			return
		}
	}
}

// reasonForNewView returns "" unless the view lacks a file and the plugin seems to miss it, or has a new secret.
// A restart ends streams and loses what is in memory, so a new neighbour alone is no reason.
func (i *instance) reasonForNewView() string {
	if i.view.Exposes(i.spec.hidden()) {
		return "another file is to be hidden"
	}
	if last := i.s.renewedAt.Load(); last != nil && time.Since(*last) < i.s.timing.backoff.stable {
		return ""
	}

	isFailing := i.Health() != nil
	isIdle := i.traffic.streamsOpen.Load() == 0
	if !isFailing && !isIdle {
		return ""
	}
	for _, path := range i.view.Missed() {
		if isFailing || slices.Contains(resolverFiles, path) {
			return path + " is new"
		}
	}
	return ""
}

// stopForNewView stops an instance, while new streams wait for the next.
func (s *Supervisor) stopForNewView(i *instance) error {
	defer s.ports.hold()()
	s.renewedAt.Store(new(time.Now()))
	i.stop()
	return errOutdatedView
}
