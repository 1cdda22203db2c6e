package confine

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Go runs no code between fork and exec, so the child first runs this program again, under the name launcherName.
// Confining the forking thread instead would let the child read the parent's memory through that thread.
const (
	launcherName = "onelease-confine"
	rulesetFD    = 3
	resultFD     = 4 // a socket that gets the result of denyNetwork, and the number of an error; a successful exec closes it

	// One of these is the launcher's first argument.
	onlineMode  = "online"
	offlineMode = "offline"
	// synchronousSuffix may follow it: see DenyAsyncIO.
	synchronousSuffix = ",synchronous"
)

// Start is like cmd.Start, but confines the program and its descendants. They cannot trace or read other
// processes either, nor gain privileges. cmd must have no ExtraFiles.
func (v *View) Start(cmd *exec.Cmd) error {
	if !Supported() {
		return ErrUnsupported
	}
	if v.isOffline && !CanDenyNetwork() {
		return ErrNetworkUnsupported
	}

	ruleset, err := v.newRuleset()
	if err != nil {
		return err
	}
	defer ruleset.Close()
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socketpair", err)
	}
	defer unix.Close(ends[0])

	if err := v.startLauncher(cmd, ruleset, os.NewFile(uintptr(ends[1]), "result")); err != nil {
		return err
	}
	listener, err := awaitExec(ends[0])
	switch {
	case listener >= 0:
		go answerDenials(listener, v.noteDenial)
	case v.isOffline:
		v.mayLackNetwork.Store(true)
	}

	if err != nil {
		_ = cmd.Process.Kill() // it has usually exited
		_ = cmd.Wait()
		return &fs.PathError{Op: "exec", Path: cmd.Path, Err: err}
	}
	return nil
}

// startLauncher starts the launcher for cmd, and closes result.
func (v *View) startLauncher(cmd *exec.Cmd, ruleset, result *os.File) error {
	defer result.Close()
	mode := onlineMode
	if v.isOffline {
		mode = offlineMode
		cmd.Env = slices.Insert(cmd.Environ(), 0, skipNscd)
	}
	if v.isSynchronous {
		mode += synchronousSuffix
	}

	path, args := cmd.Path, cmd.Args
	defer func() { cmd.Path, cmd.Args = path, args }()
	cmd.Path = "/proc/self/exe"
	cmd.Args = append([]string{launcherName, mode, path}, args...)
	cmd.ExtraFiles = append([]*os.File{ruleset, result}, cmd.ExtraFiles...)
	return cmd.Start()
}

// awaitExec reads the other end of resultFD until the launcher has become the program, or has failed. It returns the
// listener of denyNetwork, or -1.
func awaitExec(result int) (listener int, err error) {
	listener = -1
	for {
		text := make([]byte, 16)
		control := make([]byte, unix.CmsgSpace(4))
		n, controlSize, _, _, err := unix.Recvmsg(result, text, control, unix.MSG_CMSG_CLOEXEC)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil, n == 0:
			return listener, err
		case text[0] == 0:
			listener = descriptorIn(control[:controlSize])
		default:
			errno, _ := strconv.Atoi(string(text[:n]))
			return listener, syscall.Errno(errno)
		}
	}
}

// descriptorIn returns the descriptor in a control message, or -1 if this process had no room for it.
func descriptorIn(control []byte) int {
	messages, _ := unix.ParseSocketControlMessage(control)
	for _, message := range messages {
		if fds, _ := unix.ParseUnixRights(&message); len(fds) > 0 {
			return fds[0]
		}
	}
	return -1
}

func init() {
	if len(os.Args) < 4 || os.Args[0] != launcherName {
		return
	}
	errno, _ := errors.AsType[syscall.Errno](launch(os.Args[1], os.Args[2], os.Args[3:]))
	unix.Write(resultFD, []byte(strconv.Itoa(int(errno))))
	os.Exit(1)
}

// launch confines this thread, and replaces the process. It returns only an error.
func launch(mode, path string, args []string) error {
	runtime.LockOSThread()
	unix.CloseOnExec(rulesetFD)
	unix.CloseOnExec(resultFD)
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if err := setMark(); err != nil {
		return err
	}
	if err := dropCapabilities(); err != nil {
		return err
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, rulesetFD, 0, 0); errno != 0 {
		return errno
	}
	mode, isSynchronous := strings.CutSuffix(mode, synchronousSuffix)
	if isSynchronous {
		if err := apply(asyncFilter()); err != nil {
			return err
		}
	}
	if mode != onlineMode {
		if err := denyNetwork(resultFD); err != nil {
			return err
		}
	}
	return syscall.Exec(path, args, os.Environ())
}

// dropCapabilities gives up those with which root can read other processes despite Landlock, or remove the mark.
// Without new privileges, exec does not return them.
func dropCapabilities() error {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return err
	}
	before := sets
	for _, capability := range []uint{unix.CAP_SYS_ADMIN, unix.CAP_SYS_PTRACE, unix.CAP_SYS_RAWIO, unix.CAP_PERFMON, unix.CAP_BPF, unix.CAP_SYS_RESOURCE} {
		set := &sets[capability/32]
		bit := uint32(1) << (capability % 32)
		set.Effective &^= bit
		set.Permitted &^= bit
		set.Inheritable &^= bit
	}
	if sets == before { // the packaged units have none, and filter the call
		return nil
	}
	return unix.Capset(&header, &sets[0])
}
