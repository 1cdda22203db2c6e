package backendprocess

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/app/samport"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// ErrConfig means that a Config is invalid; the message names the key or flag.
var ErrConfig = errors.New("backend")

// Config holds the settings of a backend, as in its configuration file. Either Dir or Keys is set.
// The tags describe the keys, and the reference in docs/ is generated from them: see tomlconf.Key.
type Config struct {
	Dir           string           `toml:"dir" value:"directory" example:"/var/lib/onelease/backend-1" shown:"yes" comment:"the backend's directory, from onelease cluster join"`
	Balancers     []string         `toml:"balancers" flag:"balancer" value:"host:port" example:"10.0.0.1:7660,10.0.0.2:7660" comment:"host:port of a balancer, instead of those in dir"`
	Destination   string           `toml:"destination" value:"name" example:"shop" comment:"name or b32 address that dir must be invited for"`
	Keys          string           `toml:"keys" value:"file" example:"site.dat" comment:"the Destination's private key file, without a cluster"`
	Name          string           `toml:"name" example:"backend-1" comment:"the backend's name, if several use keys"`
	Weight        int              `toml:"weight" default:"1" comment:"relative share of new visitors, 1 to 65535"`
	Standby       bool             `toml:"standby" default:"false" comment:"take new visitors only while no other backend does"`
	OneAtATime    []string         `toml:"one-at-a-time" value:"name" example:"backend-1,backend-2" comment:"on Onelease routers: name of each backend that may serve, the preferred first; only one does at a time"`
	FailoverDelay backend.Duration `toml:"failover-delay" value:"duration" example:"5m" comment:"with one-at-a-time: how long the chosen backend's application may fail, or its restart take, before another is chosen; 0s is 1m"`
	SAM           string           `toml:"sam" value:"host:port" example:"10.0.0.8:7671" comment:"on Onelease routers: host:port for other backends, so that all serve together"`
	Advertise     string           `toml:"advertise" value:"host:port" example:"10.0.0.8:7671" comment:"host:port at which other backends reach sam, if that differs"`
	// Hosts are hosts.txt files that resolve host names for the services. Subscriptions are not
	// supported, because a backend has no router to fetch them through.
	Hosts []string `toml:"hosts" value:"file" example:"/etc/onelease/hosts.txt" comment:"hosts.txt file that resolves host names"`
	// Plugins is the plugin catalog's directory.
	Plugins string `toml:"plugins" value:"directory" example:"/var/lib/onelease/plugins" comment:"directory of registered plugins: by default the catalog of onelease plugin"`
	// DrainLimit is how long streams may continue during a shutdown; 5 min by default.
	DrainLimit backend.Duration `toml:"drain-limit" value:"duration" default:"5m" comment:"how long streams may continue after SIGTERM"`
	// Control is the path of the control socket; control.sock in Dir by default. If both are empty
	// there is no socket.
	Control string `toml:"control" value:"path" example:"/run/onelease/backend.sock" comment:"path of the status socket: control.sock in dir by default"`
	// Address configures monitoring in addition to Control.
	admin.Address
	onelease.Visitors
	Frontends []Frontend `toml:"frontend" shown:"yes" comment:"a frontend to attach to; repeatable"`
	// AllowShorterTunnels is as in onelease.Config.
	AllowShorterTunnels bool `toml:"allow-shorter-tunnels" default:"false" comment:"on Onelease routers, apply a cluster policy of fewer than 3 hops instead of warning"`
	// AllowDirect is as in onelease.OwnRouter, for all OwnRouters.
	AllowDirect bool `toml:"allow-direct" default:"false" comment:"use directly connected Onelease routers beside those behind an edge, although they expose the site"`
	// OwnRouters are Onelease routers, used instead of Frontends.
	OwnRouters []routers.Own `toml:"own-router" flag:"-" comment:"an onelease router process, instead of frontends; the same on all backends"`
	// Services run concurrently, each on its own ports.
	Services []Service `toml:"service" flag:"-" shown:"yes" reload:"yes" comment:"a service to run, with one of plugin, path and builtin; repeatable"`

	// OnFailure and SiteAddress apply to NewSet. The latter, if set, returns the address that visitors use.
	SiteAddress func() string `toml:"-"`
	OnFailure   FailurePolicy `toml:"-"`
	// Logger is slog.Default() if nil.
	Logger *slog.Logger `toml:"-"`
}

// A Frontend is a frontend that the backend attaches to.
type Frontend struct {
	Name    string `toml:"name" example:"router-1" shown:"yes" comment:"its name"`
	Address string `toml:"address" value:"host:port" example:"127.0.0.1:7670" shown:"yes" comment:"host:port of its --sam"`
}

// A Service configures one service. Exactly one of Plugin, Path and Builtin is set.
type Service struct {
	// Name is the operator's name for the service. It defaults to the name of the plugin or
	// program.
	Name         string         `toml:"name" example:"web" comment:"its name: by default the name of the plugin or program"`
	Plugin       string         `toml:"plugin" example:"site" comment:"name of a plugin from onelease plugin add"`
	Path         string         `toml:"path" value:"path" example:"/usr/lib/onelease/site" comment:"path of a plugin program"`
	Builtin      string         `toml:"builtin" example:"echo" shown:"yes" comment:"name of a built-in service: echo, proxy, sam or site"`
	SettingsFile string         `toml:"settings-file" value:"file" example:"site.toml" comment:"file that replaces its registered settings" reload:"yes"`
	Settings     tomlconf.Table `toml:"settings" example:"{ root = \"/srv/www\" }" comment:"settings that override the file; see docs/services.md or onelease plugin info" reload:"yes"`

	// Catalog, if set, replaces Config.Plugins for this service.
	Catalog string `toml:"-"`
	// Deployed means that the program comes from a revision, and changes only with that.
	Deployed bool `toml:"-"`
}

// defaultDrainLimit is the default of Config.DrainLimit.
const defaultDrainLimit = backend.Duration(5 * time.Minute)

// maxFile is the maximum size of a settings file, in bytes.
const maxFile = 1 << 20

// Check returns the first error that can be found without the network and without starting a
// plugin. The error is ErrConfig.
func (c Config) Check() error {
	c, err := c.complete()
	if err == nil {
		err = CheckSettings(c.Services)
	}
	return err
}

// CheckSettings returns an ErrConfig for the first built-in service whose settings are invalid, or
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
// does not specify exactly one service, or has a duplicate name. The plugins argument reports
// whether there is a catalog.
func CompleteServices(all []Service, plugins bool) error {
	if len(all) == 0 {
		return tomlconf.At(errors.New("no service to run: give --run, --plugin or --builtin, or [[service]] in --config"), "service")
	}
	names := map[string]bool{}
	for i := range all {
		s := &all[i]
		if key, err := s.check(plugins); err != nil {
			return tomlconf.At(fmt.Errorf("service %d: %w", i+1, err), "service", i, key)
		}
		if names[s.Name] {
			return tomlconf.At(fmt.Errorf("two services are named %q: give one of them another name", s.Name), "service", i, "name")
		}
		names[s.Name] = true
	}
	return nil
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
		err = tomlconf.Decode([]byte(text), builtins[s.Builtin]())
	}
	if err != nil {
		return fileError{err}
	}
	return nil
}

// A fileError matches errFile without adding its text.
type fileError struct{ error }

func (fileError) Is(target error) bool { return target == errFile }

// checkSettings checks the settings of a built-in service.
func (s *Service) checkSettings() error {
	if s.Builtin == "" {
		return nil
	}
	if err := s.checkFile(); err != nil {
		return err
	}
	settings, err := s.mergeSettings("")
	if err != nil {
		return err
	}
	_, err = newBuiltin(s.Builtin, settings)
	return err
}

// complete checks c and fills in defaults.
func (c Config) complete() (Config, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.DrainLimit = cmp.Or(c.DrainLimit, defaultDrainLimit)
	if c.Control == "" && c.Dir != "" {
		c.Control = ControlPath(c.Dir)
	}
	if err := c.check(); err != nil {
		return c, userfile.Mark(err, ErrConfig)
	}
	return c, nil
}

// maxWeight is the largest weight that frontends accept.
const maxWeight = 65535

var errName = errors.New("--weight and --standby apply only to one of several backends: give each its own --name")

func (c *Config) check() error {
	switch {
	case (c.Dir == "") == (c.Keys == ""):
		return tomlconf.At(errors.New("give either --dir, from onelease cluster join, or --keys"), "dir")
	case c.Destination != "" && c.Dir == "":
		return tomlconf.At(errors.New("--destination cannot be combined with --keys, which already determines the Destination"), "destination")
	case c.Name != "" && c.Dir != "":
		return tomlconf.At(errors.New("--name cannot be combined with --dir, whose certificate determines the name"), "name")
	case c.Name != "" && !frontend.ValidName(c.Name):
		return tomlconf.At(fmt.Errorf("--name %q: %w", c.Name, routers.ErrName), "name")
	case c.Name == "" && c.Dir == "" && c.Weight != 0:
		return tomlconf.At(errName, "weight")
	case c.Name == "" && c.Dir == "" && c.Standby:
		return tomlconf.At(errName, "standby")
	case c.Weight < 0 || c.Weight > maxWeight:
		return tomlconf.At(fmt.Errorf("--weight %d: want 1 to %d; see --standby", c.Weight, maxWeight), "weight")
	case len(c.Frontends) == 0 && len(c.OwnRouters) == 0 && c.Dir == "":
		return tomlconf.At(errors.New("no frontend to attach to: give --frontend NAME=HOST:PORT with a frontend's --sam address"), "frontend")
	case c.AllowDirect && len(c.OwnRouters) == 0:
		return tomlconf.At(errors.New("--allow-direct needs --router: otherwise give it to the direct router's frontend"), "allow-direct")
	}
	checkRouters := c.checkFrontends
	if len(c.OwnRouters) > 0 || len(c.Frontends) == 0 {
		checkRouters = c.checkOwnRouters
	}
	return cmp.Or(checkRouters(), c.Address.Check(), c.Visitors.Validate(len(c.Frontends) == 0), CompleteServices(c.Services, c.Plugins != ""), tomlconf.CheckAddresses(c), c.checkSAM())
}

func (c *Config) checkFrontends() error {
	names := map[string]bool{}
	for i, f := range c.Frontends {
		host, _, err := net.SplitHostPort(f.Address)
		switch {
		case f.Name == "":
			return tomlconf.At(fmt.Errorf("frontend %s has no name: give it one", f.Address), "frontend", i, "name")
		case err != nil || host == "":
			return tomlconf.At(fmt.Errorf("frontend %s: address %q: want host:port of its --sam", f.Name, f.Address), "frontend", i, "address")
		case names[f.Name]:
			return tomlconf.At(fmt.Errorf("two frontends are named %q: give one of them another name", f.Name), "frontend", i, "name")
		case c.Dir == "" && !dialer.Loopback(f.Address):
			err := fmt.Errorf("frontend %s is not on this machine, and would be reached unencrypted: join a cluster and give --dir", f.Name)
			return tomlconf.At(err, "frontend", i, "address")
		}
		names[f.Name] = true
	}
	return nil
}

// check validates s and fills in its name. It returns the invalid key, or "", with the error.
func (s *Service) check(plugins bool) (key string, err error) {
	sourceCount := 0
	for _, source := range []string{s.Plugin, s.Path, s.Builtin} {
		if source != "" {
			sourceCount++
		}
	}
	switch {
	case sourceCount != 1:
		return "", errors.New("want one of plugin, path and builtin")
	case s.Plugin != "" && !plugins:
		return "plugin", fmt.Errorf("plugin %q requires a catalog: give --plugins", s.Plugin)
	case s.Builtin != "" && builtins[s.Builtin] == nil:
		return "builtin", fmt.Errorf("no built-in service %q: want one of %s", s.Builtin, strings.Join(Builtins(), ", "))
	}
	s.Name = s.Called()
	return "name", catalog.CheckName(s.Name)
}

// Called returns the service's name, or its default.
func (s *Service) Called() string {
	return cmp.Or(s.Name, s.Plugin, s.Builtin, filepath.Base(s.Path))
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

// newBuiltin creates a built-in service and checks its settings.
func newBuiltin(name, settings string) (backend.Service, error) {
	create := builtins[name]
	if create == nil {
		return nil, userfile.Mark(fmt.Errorf("no built-in service %q: want one of %s", name, strings.Join(Builtins(), ", ")), ErrConfig)
	}
	service := create()
	if err := tomlconf.Decode([]byte(settings), service); err != nil {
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
