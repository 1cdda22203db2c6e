package serviceset

import (
	"fmt"
	"math"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
)

// ProcessKeys are the keys of a service that apply to each process of its plugin. The limits are those of plugin.Limits.
type ProcessKeys struct {
	MemoryMiB int  `toml:"memory-mib" example:"256" comment:"limit on the memory of a plugin's process, in MiB; at least 16" reload:"yes"`
	OpenFiles int  `toml:"open-files" example:"4096" comment:"limit on a plugin's open files and connections; at least 16" reload:"yes"`
	Processes int  `toml:"processes" example:"512" comment:"limit on the processes and threads of Onelease's user, beyond which a plugin can start none; at least 8" reload:"yes"`
	Streams   int  `toml:"streams" default:"4096" comment:"limit on a plugin's open streams and datagram ports" reload:"yes"`
	NoTLS     bool `toml:"no-tls" default:"false" comment:"talk to a plugin without mutual TLS, if it has no support for that" reload:"yes"`

	AllowNetwork bool `toml:"allow-network" default:"false" comment:"let a confined plugin use the network, which can reveal the machine's address; Unix sockets work without it" reload:"yes"`
}

func processKeysOf(l plugin.Limits, noTLS bool) ProcessKeys {
	return ProcessKeys{MemoryMiB: l.MemoryMiB, OpenFiles: l.OpenFiles, Processes: l.Processes, Streams: l.Streams, NoTLS: noTLS}
}

func (k ProcessKeys) limits() plugin.Limits {
	return plugin.Limits{MemoryMiB: k.MemoryMiB, OpenFiles: k.OpenFiles, Processes: k.Processes, Streams: k.Streams}
}

// An Assignment is a key with its value.
type Assignment struct {
	Key   string
	Value any
}

// limitKeys returns the limits by their keys, including those that are zero.
func (k ProcessKeys) limitKeys() []Assignment {
	return []Assignment{{"memory-mib", k.MemoryMiB}, {"open-files", k.OpenFiles}, {"processes", k.Processes}, {"streams", k.Streams}}
}

// Given returns the keys that are set.
func (k ProcessKeys) Given() (given []Assignment) {
	for _, limit := range k.limitKeys() {
		if limit.Value != 0 {
			given = append(given, limit)
		}
	}
	if k.NoTLS {
		given = append(given, Assignment{"no-tls", true})
	}
	if k.AllowNetwork {
		given = append(given, Assignment{"allow-network", true})
	}
	return given
}

// maxLimit keeps a limit from overflowing when it is converted to bytes.
const maxLimit = math.MaxInt32

// checkLimits returns the first invalid key with the error.
func (k ProcessKeys) checkLimits() (key string, err error) {
	lowest := processKeysOf(catalog.MinLimits(), false).limitKeys()
	for i, limit := range k.limitKeys() {
		value := limit.Value.(int)
		isInRange := value >= lowest[i].Value.(int) && value <= maxLimit
		if value != 0 && !isInRange {
			return limit.Key, fmt.Errorf("%s = %d: want %d to %d, or remove the key", limit.Key, value, lowest[i].Value, maxLimit)
		}
	}
	return "", nil
}
