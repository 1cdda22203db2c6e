package changes

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// writerVariable makes the test program run one of the writers instead.
const writerVariable = "CHANGES_TEST_WRITER"

func TestMain(m *testing.M) {
	if name := os.Getenv(writerVariable); name != "" {
		writers[name]()
		ask("end")
		return
	}
	os.Exit(panictest.Run(m))
}

// ask makes a request of the test, and waits until it is done.
func ask(request string) {
	fmt.Println(request)
	_, _ = os.Stdin.Read(make([]byte, 1)) // it ends with the test
}

func cutNow() { ask("cut") }
func calm()   { ask("calm") }

func must(err error) {
	if err != nil {
		panic(err)
	}
}

const heldSize = 8192

// held returns the descriptor of a file with some content.
func held(name string, fill byte) int {
	fd := testkit.Must(unix.Open(name, unix.O_RDWR|unix.O_CREAT, 0o600))
	testkit.Must(unix.Pwrite(fd, bytes.Repeat([]byte{fill}, heldSize), 0))
	return fd
}

func put(name, content string) { must(os.WriteFile(name, []byte(content), 0o600)) }

func mapFile(fd int) []byte {
	return testkit.Must(unix.Mmap(fd, 0, heldSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED))
}

func shell(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Stderr = os.Stderr
	return cmd
}

func hideFromProc() { must(unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)) }

func linkTemporary() int {
	fd, err := unix.Open(".", unix.O_TMPFILE|unix.O_RDWR, 0o600)
	must(err)
	testkit.Must(unix.Write(fd, []byte("one")))
	must(unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", fd), unix.AT_FDCWD, "f", unix.AT_SYMLINK_FOLLOW))
	calm()
	return fd
}

func renameDir() {
	must(os.MkdirAll("a/b", 0o700))
	content := make([]byte, 1<<20)
	rand.Read(content)
	put("a/b/f", string(content))
	calm()
	must(os.Rename("a", "c"))
	put("c/b/g", "x")
}

func storeIntoMapping() {
	m := mapFile(held("f", 'a'))
	m[0] = 1
	calm()
	m[0] = 2
}

// writeWithAIO uses io_submit(2), which causes no event.
func writeWithAIO() {
	fd := held("f", 'a')
	calm()

	var context uintptr
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&context)), 0); errno != 0 {
		panic(errno)
	}
	data := testkit.Must(unix.Mmap(-1, 0, heldSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE))
	type iocb struct {
		_              [2]uint64
		opcode, _      uint16
		fd             uint32
		buffer, length uint64
		_              [3]uint64
	}
	const pwrite = 1
	request := &iocb{opcode: pwrite, fd: uint32(fd), buffer: uint64(uintptr(unsafe.Pointer(&data[0]))), length: 2}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, context, 1, uintptr(unsafe.Pointer(&request))); errno != 0 {
		panic(errno)
	}
	runtime.KeepAlive(request)
}

// writers are the ways in which programs change files. Each ends with a change that is easy to miss.
var writers = map[string]func(){
	"splice": func() {
		fd := held("f", 'a')
		var pipe [2]int
		must(unix.Pipe(pipe[:]))
		testkit.Must(unix.Write(pipe[1], []byte("zz")))
		calm()
		testkit.Must(unix.Splice(pipe[0], nil, fd, nil, 2, 0))
	},
	"sendfile": func() {
		fd, source := held("f", 'a'), held("source", 'b')
		calm()
		testkit.Must(unix.Sendfile(fd, source, nil, 100))
	},
	"copy-range": func() {
		fd, source := held("f", 'a'), held("source", 'b')
		calm()
		testkit.Must(unix.CopyFileRange(source, nil, fd, nil, 100, 0))
	},
	"tmpfile": func() { linkTemporary() },
	"tmpfile-more": func() {
		fd := linkTemporary()
		testkit.Must(unix.Write(fd, []byte("two")))
		must(unix.Close(fd))
	},
	"link-unlink": func() {
		fd := held("tmp", 'a')
		must(os.Link("tmp", "f"))
		must(os.Remove("tmp"))
		calm()
		testkit.Must(unix.Write(fd, []byte("two")))
		must(unix.Close(fd))
	},
	"hard-link": func() {
		put("a", "x")
		must(os.Link("a", "b"))
		calm()
		put("b", "new")
	},
	"lost-link": func() {
		put("a", "x")
		must(os.Link("a", "b"))
		calm()
		put("b", "new")
		must(os.Remove("b"))
	},
	"brief-link": func() {
		put("a", "x")
		calm()
		must(os.Link("a", "b"))
		put("b", "new")
		must(os.Remove("b"))
	},
	"link-in-brief-dir": func() {
		put("a", "x")
		calm()
		must(shell("mkdir d; ln a d/b; echo new >d/b; rm -r d").Run())
	},
	"punch": func() {
		fd := held("f", 'a')
		calm()
		must(unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 4096))
	},
	"sparse": func() {
		fd := held("f", 'a')
		calm()
		must(unix.Ftruncate(fd, 16<<20))
	},
	"truncate": func() {
		held("f", 'a')
		calm()
		must(os.Truncate("f", 10))
		must(os.Truncate("f", heldSize))
	},
	"same-size-and-time": func() {
		put("f", "one")
		must(os.Chtimes("f", time.Time{}, time.Unix(1, 0)))
		calm()
		put("f", "two")
		must(os.Chtimes("f", time.Time{}, time.Unix(1, 0)))
	},
	"exchange": func() {
		must(shell("mkdir a b; echo 1 >a/f; echo 2 >b/f").Run())
		calm()
		must(unix.Renameat2(unix.AT_FDCWD, "a", unix.AT_FDCWD, "b", unix.RENAME_EXCHANGE))
		calm()
		put("a/f", "3")
	},
	"rename-dir": renameDir,
	"after-rename": func() {
		renameDir()
		calm()
		put("c/b/h", "x")
	},
	"new-dir": func() {
		calm()
		must(os.MkdirAll("a/b/c", 0o700))
		put("a/b/c/f", "x")
	},
	"overflow": func() {
		put("a", "x")
		put("b", "x")
		must(unix.Close(held("f", 'a')))
		calm()
		var limit int
		testkit.Must(fmt.Sscan(string(testkit.Must(os.ReadFile("/proc/sys/fs/inotify/max_queued_events"))), &limit))
		for i := range limit + 1 {
			must(unix.Close(testkit.Must(unix.Open([]string{"a", "b"}[i%2], unix.O_RDONLY, 0))))
		}
		put("new", "x")
		m := mapFile(testkit.Must(unix.Open("f", unix.O_RDWR, 0)))
		cutNow()
		m[0] = 1
	},
	"forks": func() {
		cmd := shell("i=0; while [ $i -lt 100 ]; do i=$((i+1)); /bin/echo $i >>log; done")
		done := make(chan error, 1)
		go func() { done <- cmd.Run() }()
		for len(done) == 0 {
			cutNow()
		}
		must(<-done)
	},
	"aio": writeWithAIO,
	"aio-hidden": func() {
		hideFromProc()
		writeWithAIO()
	},
	"mapped": storeIntoMapping,
	"mapped-hidden": func() {
		hideFromProc()
		storeIntoMapping()
	},
	"mapped-idle": func() {
		storeIntoMapping()
		for range 20 {
			calm()
		}
	},
	"mapped-closed": func() {
		fd := held("f", 'a')
		m := mapFile(fd)
		must(unix.Close(fd))
		m[0] = 1
		calm()
		m[0] = 2
	},
	"mapped-later": func() {
		must(unix.Close(held("f", 'a')))
		calm()
		fd := testkit.Must(unix.Open("f", unix.O_RDWR, 0))
		m := mapFile(fd)
		must(unix.Close(fd))
		calm()
		m[0] = m[1] + 1
	},
	"mapped-briefly": func() {
		must(unix.Close(held("f", 'a')))
		calm()
		fd := testkit.Must(unix.Open("f", unix.O_RDWR, 0))
		m := mapFile(fd)
		m[0] = m[1] + 1 // on tmpfs, the read makes the page writable
		must(unix.Munmap(m))
		must(unix.Close(fd))
	},
	"mapped-fast": func() {
		m := mapFile(held("f", 'a'))
		for i := range 30 {
			m[0] = byte(i)
			cutNow()
		}
		m[0] = 255
	},
	// The daemon has left the family and the session, so it is not frozen.
	"daemon": func() {
		must(unix.Close(held("f", 'a')))
		calm()
		cmd := shell(`exec 3<&0; "$0" <&3 &`)
		cmd.Args = append(cmd.Args, testkit.Must(os.Executable()))
		cmd.Env = append(os.Environ(), writerVariable+"=mapped-closed")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		cmd.Stdin = os.Stdin
		cmd.Stdout = os.Stdout
		must(cmd.Run())
		time.Sleep(testkit.HangLimit) // the daemon ends the test
	},
}

// toolWriters need other programs.
var toolWriters = map[string]func(){
	"git": cloneAndPack,
	"git-branch": func() {
		cloneAndPack()
		calm()
		must(shell("git -C r branch fix-shm").Run())
	},
}

func cloneAndPack() {
	must(shell("git init -q r; git -C r -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m x").Run())
	calm()
	must(shell("git clone -q r s; git -C r gc -q").Run())
}

var plainWriters = slices.Sorted(maps.Keys(writers))

func init() { maps.Copy(writers, toolWriters) }

func TestEveryWriterIsFound(t *testing.T) {
	switches.SkipUnlessSlow(t)
	onEachPlace(t, func(t *testing.T, where place) { testWriters(t, where, plainWriters) })
}

func testWriters(t *testing.T, where place, names []string) {
	for _, name := range names {
		t.Run(name, func(t *testing.T) { newSite(t, where).runWriter(name) })
	}
}

func (s *site) runWriter(name string) {
	cmd := exec.Command(testkit.Must(os.Executable()))
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), writerVariable+"="+name)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	replies, requests := testkit.Must(cmd.StdinPipe()), testkit.Must(cmd.StdoutPipe())
	testkit.Check(s, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()

	for lines := bufio.NewScanner(requests); lines.Scan(); {
		s.passFrozen(cmd.Process.Pid)
		switch lines.Text() {
		case "end":
			s.wantStored()
			return
		case "calm":
			s.calm()
		}
		testkit.Must(replies.Write([]byte("\n")))
	}
	s.Fatal("the writer has exited early")
}

func (s *site) passFrozen(pid int) {
	if !s.tracker.Changed() {
		return
	}
	thaw := testkit.Must(family.Freeze(s.Context(), family.Family{Group: pid}))
	defer thaw()

	_, err := s.tryCut()
	if errors.Is(err, ErrUnsettled) {
		s.Fatalf("the frozen writer has changed something: %v", err)
	}
	testkit.Check(s, err)
}
