package serviceset

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/runner"
	"github.com/onelease/onelease/plugins/site/secretfile"
)

// A service with a command is a plugin whose settings are the proxy's. This file has its keys.

// SettingsKind returns the built-in service whose settings s takes, or "" for a plugin with settings of its own.
func (s *Service) SettingsKind() string {
	if s.Command != nil {
		return "proxy"
	}
	return s.Builtin
}

// CopiedProgram returns the relative path with which the command names its program, or "".
func (s *Service) CopiedProgram() string {
	if len(s.Command) > 0 && command.IsCopied(s.Command[0]) {
		return s.Command[0]
	}
	return ""
}

// ResolvePaths implements tomlconf.PathResolver.
func (s *Service) ResolvePaths(resolve func(key string, path *string) error) error {
	s.Program = s.CopiedProgram()
	return resolve("command", &s.Program)
}

// commandSource returns the value of plugin.Config.Command.
func (s *Service) commandSource() *command.Source {
	if s.Command == nil {
		return nil
	}
	return &command.Source{
		Args:       s.Command,
		Program:    cmp.Or(s.Program, s.CopiedProgram()),
		Files:      s.Files,
		SecretKind: secretfile.OwnKind,
	}
}

// commandName returns the default name of a service with a command, or "".
func (s *Service) commandName() string {
	if len(s.Command) == 0 {
		return ""
	}
	return filepath.Base(s.Command[0])
}

// checkCommand is the part of check that concerns the keys command and files, and the variables in env.
func (s *Service) checkCommand() (key []any, err error) {
	switch {
	case s.Command == nil && s.Files != "":
		return []any{"files"}, errors.New("files applies only to a service with a command: remove it")
	case s.Command == nil:
		return nil, nil
	case s.Path+s.Builtin+s.Plugin.Value != "":
		return []any{"command"}, errors.New("command cannot stand beside path or builtin: keep one of them")
	}

	if err := command.CheckArgs(s.Command, s.Files != ""); err != nil {
		return []any{"command"}, fmt.Errorf("command: %w", err)
	}

	for _, name := range slices.Sorted(maps.Keys(s.Env)) {
		if command.IsVariable(name) {
			return []any{"env", name}, fmt.Errorf("env: Onelease sets %s itself: remove it", name)
		}
		if err := command.CheckText(fmt.Sprint(s.Env[name]), s.Files != ""); err != nil {
			return []any{"env", name}, fmt.Errorf("env: %s: %w", name, err)
		}
	}

	target, _ := s.Settings["target"].(string) // checkCommandSettings covers a settings file
	return []any{"settings", "target"}, s.checkTarget(target)
}

// checkTarget checks what the proxy cannot know of a command's target.
func (s *Service) checkTarget(target string) error {
	if err := command.CheckText(target, s.Files != ""); err != nil {
		return fmt.Errorf("setting target: %w", err)
	}

	needsNetwork := strings.Contains(target, "://") && runner.ParseTarget(target).Network != "unix"
	if needsNetwork && s.IsOffline() {
		return errors.New("setting target: a server has no network, not even 127.0.0.1: let it listen on ${SOCKET} and remove the setting, or add allow-network = true to the service")
	}
	return nil
}

// sampleVariables stand for a process's own while its settings are checked.
var sampleVariables = command.Variables{
	command.StateDirectory:   "/data",
	command.RuntimeDirectory: "/run",
	command.Socket:           "/run/socket",
	command.Files:            "/files",
	command.Address:          "site.b32.i2p",
}

// checkCommandSettings checks the proxy's settings of a service with a command.
func (s *Service) checkCommandSettings() error {
	text, err := s.mergeSettings("")
	if err != nil {
		return err
	}

	var written proxy.Service
	if err := tomlconf.DecodeMerged(text, &written); err != nil {
		return fmt.Errorf("settings: %w", err)
	}
	if err := s.checkTarget(written.Target); err != nil {
		return err
	}
	return runner.Proxy(written, sampleVariables).Check()
}

// programSum returns the checksum of the program at Path, or of the command with its files.
func (s *Service) programSum() (string, error) {
	if s.Command == nil {
		return catalog.Sum(s.Path)
	}

	version, err := s.commandSource().Version()
	if err != nil {
		return "", err
	}
	return version.Sum(), nil
}
