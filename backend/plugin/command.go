package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/tomlconf"
)

// The plugin of a command is this program, as package runner. The command's manifest takes the place of its program in
// all else: it has the version's checksum, and is what the archive stores. So an upgrade of Onelease is no release.

// commandsDir returns where the versions of a command are installed.
func (c *Config) commandsDir() string {
	dir, _ := filepath.Abs(filepath.Join(c.Dir, "commands")) // New reports the error
	return dir
}

// fromCommand returns the spec of c.Command as its files are now.
func (c Config) fromCommand() (*spec, error) {
	if err := c.checkCommandProgram(); err != nil {
		return nil, err
	}

	version, err := c.Command.Version()
	if err != nil {
		return nil, err
	}
	settings, err := c.settings()
	if err != nil {
		return nil, err
	}

	return &spec{
		path:     version.ManifestPath(c.commandsDir()),
		sum:      version.Sum(),
		settings: settings,
		noTLS:    c.NoTLS,
		limits:   c.Limits,
		command:  version,
	}, nil
}

func (c Config) checkCommandProgram() error {
	if c.Command.Program != "" {
		return catalog.CheckProgram(c.Command.Program)
	}
	_, err := command.Find(c.Command.Args[0], c.Env)
	return err
}

// installCommand makes sure that a version can start whatever becomes of the operator's files.
func (s *Supervisor) installCommand(spec *spec) error {
	if spec.command == nil {
		return nil
	}
	return spec.command.Install(s.cfg.commandsDir())
}

// pruneCommands removes the installed versions that no process has, and that neither a restart nor a rollback needs.
func (s *Supervisor) pruneCommands() {
	if s.cfg.Dir == "" {
		return
	}
	installed, _ := os.ReadDir(s.cfg.commandsDir()) // only a command creates it
	if len(installed) == 0 {
		return
	}

	needed, err := s.archive().sums()
	if err != nil {
		return
	}
	if s.current != nil {
		needed = append(needed, s.current.sum)
	}
	for _, i := range s.liveInstances() {
		needed = append(needed, i.spec.sum)
	}

	for _, entry := range installed {
		if !slices.Contains(needed, entry.Name()) {
			_ = dircopy.Remove(filepath.Join(s.cfg.commandsDir(), entry.Name())) // the next release tries again
		}
	}
}

// hasFixedTarget reports whether a command's server listens at the same address in each process.
func (s *spec) hasFixedTarget() bool {
	if s.command == nil {
		return false
	}

	settings, _ := tomlconf.ParseLowerCase(s.settings) // the runner reports invalid ones
	target, _ := settings["target"].(string)
	isNewEachTime := strings.Contains(target, "${"+command.Socket+"}") || strings.Contains(target, "${"+command.RuntimeDirectory+"}")
	return target != "" && !isNewEachTime
}

// becomeRunner turns cmd into the runner of the instance's command. It has only go-plugin's variables so far. The
// result replaces Config.Env.
func (i *instance) becomeRunner(cmd *exec.Cmd) (env []string, err error) {
	given := command.Variables{
		command.StateDirectory:   i.s.store.Data(),
		command.RuntimeDirectory: i.tempDir.Path(),
		command.Address:          backend.AddressOf(i.s.node),
	}
	i.setting = i.spec.command.Setting(i.s.cfg.commandsDir(), given, i.spec.env)

	path, args, err := i.setting.Resolve(i.spec.command.Args)
	if err != nil {
		return nil, err
	}
	server := command.Server{Path: path, Args: args, Version: i.spec.sum[:12], Mark: i.family.Mark, Limits: i.spec.processLimits()}
	for _, variable := range cmd.Env {
		name, _, _ := strings.Cut(variable, "=")
		server.Omit = append(server.Omit, name)
	}
	encoded, _ := json.Marshal(server) // cannot fail

	cmd.Path = family.Self
	cmd.Args = []string{command.RunnerName}
	cmd.Env = append(cmd.Env, command.ServerVariable+"="+string(encoded))
	return i.setting.Env, nil
}

// awaitServer waits until the server of a new instance accepts connections, which its runner shows by opening a port.
// After an error the instance has exited.
func (i *instance) awaitServer(ctx context.Context) error {
	timeout := time.NewTimer(i.startLimit() - time.Since(i.startTime))
	defer timeout.Stop()

	var err error
	for err == nil && len(i.s.ports.openedBy(i)) == 0 {
		select {
		case <-i.opened:
		case <-i.closing:
			<-i.done
			err = fmt.Errorf("%s exited before it accepted a connection: %w", i.spec.command.Args[0], i.failure())
		case <-timeout.C:
			const format = "%s accepted no connection within the start-limit of %v: it must listen on ${SOCKET}, or where the setting target says: %w"
			err = fmt.Errorf(format, i.spec.command.Args[0], backend.Duration(i.startLimit()), ErrStartLimit)
			i.killAfter(i.s.timing.saveGrace, ErrStartLimit)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if err == nil {
		return nil
	}

	err = i.Explain(err) // before the stop adds its output
	i.stop()             // it may be in the middle of a migration
	return fmt.Errorf("start plugin %s: %w", i.s.cfg.Name, err)
}

// failure returns why an instance has exited.
func (i *instance) failure() error {
	switch {
	case errors.Is(i.err, errDied):
		return errors.New(i.status())
	case i.err == nil:
		return errServiceDone
	}
	return i.err
}

// hasOldAddress reports whether the site's address has changed since a command got it, as when the site became private.
func (i *instance) hasOldAddress() bool {
	return i.setting != nil && i.setting.Variables[command.Address] != backend.AddressOf(i.s.node)
}
