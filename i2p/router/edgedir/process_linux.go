package edgedir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/onelease/onelease/internal/userfile"
)

// findProcess returns the directory in /proc and the command line of the i2pd that runs in dir, if this
// process can see one. Only the owner of i2pd's keys is considered, so that other users cannot supply settings.
func findProcess(dir string) (process string, arguments settings) {
	owner, ok := ownerOf(filepath.Join(dir, identityFile))
	if !ok {
		return "", nil
	}
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		if user, ok := ownerOf(process); !ok || user != owner {
			continue
		}
		if arguments := argumentsOf(process); arguments != nil && runsIn(dir, process, arguments) {
			return process, arguments
		}
	}
	return "", nil
}

// openFiles returns how many files a process has open, and may open. Either is 0 if it cannot be read.
func openFiles(process string) (open, limit int) {
	if process == "" {
		return 0, 0
	}
	limits, _ := os.ReadFile(filepath.Join(process, "limits"))
	if _, values, found := strings.Cut(string(limits), "Max open files"); found {
		fmt.Sscan(values, &limit)
	}
	descriptors, _ := os.ReadDir(filepath.Join(process, "fd"))
	return len(descriptors), limit
}

// ReadProcess is like Read, for the directory that a running i2pd uses. It needs the rights of that
// process's user.
func ReadProcess(pid int) (*Edge, error) {
	process := "/proc/" + strconv.Itoa(pid)
	arguments := argumentsOf(process)
	if arguments == nil {
		return nil, fmt.Errorf("process %d is not i2pd", pid)
	}
	return read(dataDir(process, arguments), process, arguments)
}

// argumentsOf returns the command line of a process, with paths by which this process finds the same
// files. It returns nil unless the process is an i2pd.
func argumentsOf(process string) settings {
	commandLine, _ := os.ReadFile(filepath.Join(process, "cmdline")) // the process may have exited
	args := strings.Split(strings.TrimSuffix(string(commandLine), "\x00"), "\x00")
	program := slices.IndexFunc(args, func(arg string) bool { return filepath.Base(arg) == "i2pd" })
	isLoader := strings.HasPrefix(filepath.Base(args[0]), "ld-") // as for an i2pd with its own libraries
	if program < 0 || (program > 0 && !isLoader) {
		return nil
	}
	arguments := parseArguments(args[program+1:])
	for _, key := range []string{"conf", "datadir", "tunconf", "tunnelsdir"} {
		if path := arguments[key]; path != "" {
			arguments[key] = resolve(process, path)
		}
	}
	return arguments
}

// resolve translates a path of another process, which has its own working directory and, in a
// container, its own root.
func resolve(process, path string) string {
	if !filepath.IsAbs(path) {
		return process + "/cwd/" + path
	}
	if inside := process + "/root" + path; userfile.Exists(inside) && !userfile.Same(inside, path) {
		return inside
	}
	return path
}

// dataDir returns the directory of an i2pd (libi2pd/FS.cpp, DetectDataDir), or "" if it depends on an
// environment that this process may not read.
func dataDir(process string, arguments settings) string {
	if dir := arguments["datadir"]; dir != "" {
		return dir
	}
	if arguments.isOn("service") {
		return resolve(process, "/var/lib/i2pd")
	}
	environment, err := os.ReadFile(filepath.Join(process, "environ"))
	if err != nil {
		return ""
	}
	for variable := range strings.SplitSeq(string(environment), "\x00") {
		if home, ok := strings.CutPrefix(variable, "HOME="); ok && home != "" {
			return resolve(process, filepath.Join(home, ".i2pd"))
		}
	}
	return resolve(process, "/tmp/i2pd")
}

// runsIn reports whether an i2pd of dir's owner uses dir.
func runsIn(dir, process string, arguments settings) bool {
	if used := dataDir(process, arguments); used != "" {
		return userfile.Same(dir, used)
	}
	return filepath.Base(dir) == ".i2pd"
}

func ownerOf(path string) (uid uint32, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	return info.Sys().(*syscall.Stat_t).Uid, true
}
