package serviceset

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// ErrConfig means that a configuration is invalid; the message names the key or flag.
var ErrConfig = errors.New("backend")

// A Service configures one service. One of Path, Command and Builtin is set, except in a stored revision.
type Service struct {
	// Name is the operator's name for the service. It defaults to the name of the program.
	Name         string         `toml:"name" example:"web" comment:"its name: by default that of the program or built-in service"`
	Path         string         `toml:"path" value:"path" example:"/usr/lib/onelease/site" comment:"path of a plugin program"`
	Command      []string       `toml:"command" example:"gunicorn,--bind,unix:${SOCKET},app" comment:"an ordinary server to run as a plugin, with its arguments; see docs/servers.md" reload:"yes"`
	Files        string         `toml:"files" value:"directory" example:"app" comment:"directory that a command gets as ${FILES}" reload:"yes"`
	Builtin      string         `toml:"builtin" example:"echo" shown:"yes" comment:"name of a built-in service: echo, proxy, sam or site"`
	SettingsFile string         `toml:"settings-file" value:"file" example:"site.toml" comment:"TOML file with its settings" reload:"yes"`
	Settings     tomlconf.Table `toml:"settings" example:"{ root = \"/srv/www\" }" comment:"settings that override the file; see docs/services.md, or run a Go plugin by hand" reload:"yes"`

	StartLimit    backend.Duration `toml:"start-limit" value:"duration" example:"10m" comment:"how long a plugin may take to start and to open a port, as for a migration; 5m by default" reload:"yes"`
	UnmanagedData bool             `toml:"unmanaged-data" default:"false" comment:"a plugin's files are a cache, or replicated by itself, and need no care" reload:"yes"`
	ReplicateData bool             `toml:"replicate-data" default:"false" comment:"keep a plugin's data on three machines, and hold its replies until two have it; see docs/replication.md" reload:"yes"`
	Unconfined    bool             `toml:"unconfined" default:"false" comment:"let a plugin use the network, and all files of Onelease's user, including the keys" reload:"yes"`
	Env           tomlconf.Table   `toml:"env" example:"{ LANG = \"C.UTF-8\" }" comment:"a plugin's environment variables" reload:"yes"`
	ProcessKeys

	// Plugin names a catalog's plugin. Only a stored revision may do that: see RefuseCatalog.
	Plugin tomlconf.Retired `toml:"plugin"`
	// Program is the file that a command names by a relative path.
	Program string `toml:"-"`
	// Catalog is the directory that holds Plugin.
	Catalog string `toml:"-"`
	// Deployed means that the program comes from a revision, and changes only with that.
	Deployed bool `toml:"-"`
	// KeepsNetwork stands for AllowNetwork in a revision of a release that lacked that key.
	KeepsNetwork bool `toml:"-"`
}

// check validates s and fills in its name. It returns the invalid key, or "", with the error.
func (s *Service) check() (key string, err error) {
	isStored := s.Plugin.Value != ""
	switch {
	case isStored && s.Path+s.Builtin != "":
		return "plugin", errors.New("want one of path and builtin: remove the key plugin")
	case !isStored && s.Command == nil && (s.Path == "") == (s.Builtin == ""):
		return "", errors.New("want one of path, command and builtin")
	case s.Builtin != "" && builtins[s.Builtin] == nil:
		return "builtin", fmt.Errorf("no built-in service %q: want one of %s", s.Builtin, strings.Join(Builtins(), ", "))
	case s.Builtin != "" && s.ProcessKeys != (ProcessKeys{}):
		key := s.Given()[0].Key
		return key, fmt.Errorf("%s applies only to plugins, since a built-in service has no process of its own: remove it", key)
	case s.Builtin != "" && s.conditions() != (conditions{}):
		return "builtin", errors.New("env, start-limit, unmanaged-data, replicate-data and unconfined apply only to plugins")
	case s.ReplicateData && s.UnmanagedData:
		return "replicate-data", errors.New("replicate-data cannot stand beside unmanaged-data: keep one of them")
	case s.ReplicateData && s.Unconfined:
		return "replicate-data", errors.New("replicate-data cannot cover an unconfined plugin, which may write anywhere: remove unconfined")
	case s.StartLimit < 0:
		return "start-limit", errors.New("start-limit must not be negative")
	}
	if key, err := s.checkLimits(); err != nil {
		return key, err
	}
	for name, value := range s.Env {
		if _, ok := value.(string); !ok {
			return "env", fmt.Errorf("env: the value of %s must be a string in quotes", name)
		}
	}
	if s.Name == "" { // a complete entry may be in use, and must not be written
		s.Name = s.Called()
	}
	return "name", catalog.CheckName(s.Name)
}

// conditions are the keys that say how a plugin runs.
type conditions struct {
	startLimit                backend.Duration
	unmanagedData, unconfined bool
	replicateData             bool
	env                       string
	process                   ProcessKeys
}

func (s *Service) conditions() conditions {
	process := s.ProcessKeys
	process.AllowNetwork = s.allowsNetwork()
	return conditions{s.StartLimit, s.UnmanagedData, s.Unconfined, s.ReplicateData, strings.Join(s.environment(), "\x00"), process}
}

func (s *Service) allowsNetwork() bool { return s.AllowNetwork || s.KeepsNetwork }

// IsOffline reports whether s is a plugin that has no network.
func (s *Service) IsOffline() bool { return s.Builtin == "" && !s.Unconfined && !s.allowsNetwork() }

// environment returns the value of plugin.Config.Env.
func (s *Service) environment() (env []string) {
	for _, name := range slices.Sorted(maps.Keys(s.Env)) {
		env = append(env, fmt.Sprintf("%s=%s", name, s.Env[name]))
	}
	return env
}

// defaultStartLimit is generous, since a release may migrate its data, and a slow one has not failed.
const defaultStartLimit = 5 * time.Minute

func (s *Service) startLimit() time.Duration {
	return cmp.Or(time.Duration(s.StartLimit), defaultStartLimit)
}

// Called returns the service's name, or its default.
func (s *Service) Called() string {
	return cmp.Or(s.Name, s.Plugin.Value, s.Builtin, s.commandName(), filepath.Base(s.Path))
}

// maxFile is the maximum size of a settings file, in bytes.
const maxFile = 1 << 20

// CheckSettings returns an ErrConfig for the first built-in service or command whose settings are invalid, or
// that uses another's port.
func CheckSettings(all []Service) error {
	for i, s := range all {
		if err := s.checkSettings(); err != nil {
			return settingsError(err, i, &s)
		}
	}
	return checkServicePorts(all)
}

// CompleteServices fills in the names of services. It returns an error for the first entry that
// does not specify exactly one service, or has a duplicate name.
func CompleteServices(all []Service) error {
	if len(all) == 0 {
		return tomlconf.At(errors.New("no service to run: give --plugin or --builtin, or [[service]] in --config"), "service")
	}
	names := map[string]bool{}
	for i := range all {
		s := &all[i]
		if key, err := s.checkCommand(); err != nil {
			return tomlconf.At(fmt.Errorf("service %d: %w", i+1, err), append([]any{"service", i}, key...)...)
		}
		if key, err := s.check(); err != nil {
			return tomlconf.At(fmt.Errorf("service %d: %w", i+1, err), "service", i, key)
		}
		if names[s.Name] {
			return tomlconf.At(fmt.Errorf("two services are named %q: give one of them another name", s.Name), "service", i, "name")
		}
		names[s.Name] = true
	}
	return checkReplicated(all)
}

// settingsError annotates an error in a service's settings with its configuration key. That is
// either the invalid setting, or settings-file if the error is in that file.
func settingsError(err error, i int, s *Service) error {
	if errors.Is(err, errFile) || (s.SettingsFile != "" && len(s.Settings) == 0) {
		// Line numbers in the text refer to the settings file, not to the configuration.
		text := fmt.Sprintf("service %s: %s: %v", s.Called(), s.SettingsFile, err)
		return userfile.Mark(tomlconf.At(errors.New(text), "service", i, "settings-file"), ErrConfig)
	}
	return userfile.Mark(fmt.Errorf("service %s: %w", s.Called(), tomlconf.Within(err, "service", i, "settings")), ErrConfig)
}

// errFile marks errors in a service's settings file.
var errFile = errors.New("settings-file")

// checkFile checks the settings file of a built-in service on its own, since merging it with other
// settings loses the line numbers.
func (s *Service) checkFile() error {
	if s.SettingsFile == "" {
		return nil
	}
	text, err := s.readFile()
	if err == nil {
		err = tomlconf.Decode([]byte(text), builtins[s.SettingsKind()]())
	}
	if err != nil {
		return fileError{err}
	}
	return nil
}

// A fileError matches errFile without adding its text.
type fileError struct{ error }

func (fileError) Is(target error) bool { return target == errFile }

// checkSettings checks the settings of a built-in service or a command.
func (s *Service) checkSettings() error {
	if s.SettingsKind() == "" {
		return nil
	}
	if err := s.checkFile(); err != nil {
		return err
	}
	if s.Command != nil {
		return s.checkCommandSettings()
	}
	settings, err := s.mergeSettings("")
	if err != nil {
		return err
	}
	_, err = newBuiltin(s.Builtin, settings)
	return err
}

// builtins are the services that need no process of their own.
var builtins = map[string]func() backend.Settings{
	"echo":  func() backend.Settings { return &echo.Service{} },
	"proxy": func() backend.Settings { return &proxy.Service{} },
	"sam":   func() backend.Settings { return &samport.Service{} },
	"site":  func() backend.Settings { return &site.Service{} },
}

// Builtins returns the names of the built-in services.
func Builtins() []string { return slices.Sorted(maps.Keys(builtins)) }

// BuiltinKeys returns the settings of a built-in service, or nil if there is none of that name.
func BuiltinKeys(name string) []tomlkeys.Key {
	create := builtins[name]
	if create == nil {
		return nil
	}
	return tomlkeys.Keys(create())
}

// newBuiltin creates a built-in service and checks its settings.
func newBuiltin(name, settings string) (backend.Service, error) {
	create := builtins[name]
	if create == nil {
		return nil, userfile.Mark(fmt.Errorf("no built-in service %q: want one of %s", name, strings.Join(Builtins(), ", ")), ErrConfig)
	}
	service := create()
	if err := tomlconf.DecodeMerged(settings, service); err != nil {
		return nil, userfile.Mark(fmt.Errorf("settings: %w", err), ErrConfig)
	}
	service.SetDefaults()
	return service, service.Check()
}

// fileContents returns the content of the files that a built-in service reads only at startup. It
// ignores invalid settings and unreadable files, which the service's own check reports.
func fileContents(name, settings string) string {
	if sam := new(samport.Service); name == "sam" && tomlconf.Decode([]byte(settings), sam) == nil {
		return sam.FilesDigest()
	}
	var s proxy.Service // the other services open their files for each request
	if name != "proxy" || tomlconf.Decode([]byte(settings), &s) != nil || s.TLSCA == "" {
		return ""
	}
	content, _ := userfile.Read(s.TLSCA, maxFile, "certificate file")
	return string(content)
}
