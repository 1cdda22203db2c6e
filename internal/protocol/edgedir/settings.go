package edgedir

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/lib/userfile"
)

// settings are the options of an i2pd by their full names, such as "ntcp2.port". The rules are those
// of libi2pd/Config.cpp, which uses Boost.Program_options.
type settings map[string]string

// readSettings returns the settings of the i2pd with the given data directory, and the path of its
// configuration file, or "" if none was found. As in i2pd, the command line overrides the file, and
// may name a file in another directory.
func readSettings(dir string) (settings, string) {
	arguments := findArguments(dir)
	path := cmp.Or(arguments["conf"], filepath.Join(dir, configFile))
	text, err := userfile.Read(path, maxFileSize, "configuration")
	if err != nil {
		path = ""
	}
	all := parseConfig(string(text))
	maps.Copy(all, arguments)
	return all, path
}

// parseConfig returns the settings of an i2pd.conf. Keys in a section are prefixed with the
// section's name.
func parseConfig(text string) settings {
	all, prefix := settings{}, ""
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		if section, ok := strings.CutPrefix(line, "["); ok {
			prefix = strings.TrimSuffix(strings.TrimSuffix(section, "]"), ".") + "."
		} else if key, value, ok := strings.Cut(line, "="); ok {
			all[prefix+strings.TrimSpace(key)] = strings.TrimSpace(value)
		}
	}
	return all
}

// parseArguments returns the settings of a command line. An option has one or two dashes, and its
// value follows "=" or is the next argument. A switch has no value, which means true.
func parseArguments(args []string) settings {
	all := settings{}
	for i, arg := range args {
		if !strings.HasPrefix(arg, "-") {
			continue
		}
		key, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if !hasValue && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
			value = args[i+1]
		}
		all[key] = value
	}
	return all
}

// isOn reports whether a Boolean option is set to true.
func (s settings) isOn(key string) bool {
	value, set := s[key]
	return set && slices.Contains([]string{"", "true", "yes", "on", "1"}, strings.ToLower(value))
}

// isOff reports whether a Boolean option is set to false.
func (s settings) isOff(key string) bool {
	return slices.Contains([]string{"false", "no", "off", "0"}, strings.ToLower(s[key]))
}

// isBelow reports whether a numeric option is set to less than limit.
func (s settings) isBelow(key string, limit int) bool {
	n, err := strconv.Atoi(s[key])
	return err == nil && n < limit
}

// ntcp2Port returns the port that is set for NTCP2, or 0 if i2pd chooses one.
func (s settings) ntcp2Port() uint16 {
	return cmp.Or(parsePort(s["ntcp2.port"]), parsePort(s["port"]))
}

// parsePort returns 0 for anything but a port number.
func parsePort(text string) uint16 {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}
