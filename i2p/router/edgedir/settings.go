package edgedir

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/userfile"
)

// settings are the options of an i2pd by their full names, such as "ntcp2.port". The rules are those
// of libi2pd/Config.cpp, which uses Boost.Program_options.
type settings map[string]string

// readSettings reads i2pd.conf. The command line may name a file in another directory.
func (e *Edge) readSettings() {
	path := cmp.Or(e.arguments["conf"], filepath.Join(e.Dir, configFile))
	text, err := userfile.Read(path, maxFileSize, "configuration")
	if err == nil {
		e.ConfigFile = path
	}
	e.ConfigErr = err
	e.setConfig(string(text))
}

// setConfig takes the settings from the text of an i2pd.conf. As in i2pd, the command line overrides
// them.
func (e *Edge) setConfig(text string) {
	e.config = settings{}
	for _, l := range parseLines(text) {
		if l.key != "" {
			e.config[l.key] = l.value
		}
	}
	maps.Copy(e.config, e.arguments)
}

// A line is a line of an i2pd.conf.
type line struct {
	text       string // with its line ending
	section    string // the prefix of keys in the line's section, such as "ntcp2."
	key, value string // key includes the prefix, and is "" unless the line is a setting
}

func parseLines(text string) (all []line) {
	section := ""
	for raw := range strings.Lines(text) {
		content, _, _ := strings.Cut(raw, "#")
		if name, ok := strings.CutPrefix(strings.TrimSpace(content), "["); ok {
			section = strings.TrimSuffix(strings.TrimSuffix(name, "]"), ".") + "."
		}
		all = append(all, parseLine(raw, section))
	}
	return all
}

func parseLine(text, section string) line {
	l := line{text: text, section: section}
	content, _, _ := strings.Cut(text, "#")
	if key, value, ok := strings.Cut(content, "="); ok {
		l.key, l.value = section+strings.TrimSpace(key), strings.TrimSpace(value)
	}
	return l
}

// TunnelFiles returns the existing files from which i2pd reads its own tunnels
// (libi2pd_client/ClientContext.cpp, ReadTunnels).
func (e *Edge) TunnelFiles() (files []string, err error) {
	file := cmp.Or(e.config["tunconf"], filepath.Join(e.Dir, "tunnels.conf"))
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		files = append(files, file)
	}
	dir := cmp.Or(e.config["tunnelsdir"], filepath.Join(e.Dir, "tunnels.d"))
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		if !entry.IsDir() && strings.HasSuffix(entry.Name(), ".conf") {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	return files, nil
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

// isAbove reports whether a numeric option is set to more than limit.
func (s settings) isAbove(key string, limit int) bool {
	n, err := strconv.Atoi(s[key])
	return err == nil && n > limit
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

var numericBandwidth = regexp.MustCompile(`^(\d{1,9})(b|kb|mb|gb)?$`)

// BandwidthLimit returns the limit in KB/s if the operator has set a number, which marks a metered
// line. It returns 0 for a class such as X.
func (e *Edge) BandwidthLimit() int {
	match := numericBandwidth.FindStringSubmatch(e.config["bandwidth"])
	if match == nil {
		return 0
	}
	n, _ := strconv.ParseInt(match[1], 10, 64) // the pattern admits only numbers
	bytes := map[string]int64{"b": 1, "": 1e3, "kb": 1e3, "mb": 1e6, "gb": 1e9}[match[2]]
	return int(min(n*bytes/1e3, math.MaxInt32))
}
