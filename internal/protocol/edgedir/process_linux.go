package edgedir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// findArguments returns the command line of the i2pd that runs in dir, or nil if this process cannot
// see one. Only the owner of i2pd's keys is considered, so that other users cannot supply settings.
func findArguments(dir string) settings {
	owner, ok := ownerOf(filepath.Join(dir, identityFile))
	if !ok {
		return nil
	}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		if user, ok := ownerOf(process); !ok || user != owner {
			continue
		}
		commandLine, _ := os.ReadFile(filepath.Join(process, "cmdline")) // the process may have exited
		args := strings.Split(strings.TrimSuffix(string(commandLine), "\x00"), "\x00")
		program := slices.IndexFunc(args, func(arg string) bool { return filepath.Base(arg) == "i2pd" })
		isLoader := strings.HasPrefix(filepath.Base(args[0]), "ld-") // as for an i2pd with its own libraries
		if program < 0 || (program > 0 && !isLoader) {
			continue
		}
		arguments := parseArguments(args[program+1:])
		for _, key := range []string{"conf", "datadir"} {
			if path := arguments[key]; path != "" && !filepath.IsAbs(path) {
				arguments[key] = filepath.Join(process, "cwd") + "/" + path
			}
		}
		if runsIn(dir, arguments) {
			return arguments
		}
	}
	return nil
}

// runsIn reports whether an i2pd of dir's owner with the given arguments uses dir (libi2pd/FS.cpp,
// DetectDataDir).
func runsIn(dir string, arguments settings) bool {
	switch {
	case arguments["datadir"] != "":
		return isSameFile(dir, arguments["datadir"])
	case arguments.isOn("service"):
		return isSameFile(dir, "/var/lib/i2pd")
	}
	return filepath.Base(dir) == ".i2pd"
}

func isSameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

func ownerOf(path string) (uid uint32, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	return info.Sys().(*syscall.Stat_t).Uid, true
}
