package sambridge

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// Users are the users of a bridge, each with a password. The zero value is empty and held only in
// memory; OpenUsers returns one that is backed by a file. Users is safe for concurrent use.
//
// A password is stored as a salted PBKDF2-HMAC-SHA256, which takes a tenth of a second to check.
// SAM clients send it on each connection, so a correct one is cached in memory, as an HMAC under a
// key that lasts only as long as the process.
type Users struct {
	path string // the backing file; empty if there is none

	mu     sync.Mutex
	byName map[string]*user
	secret []byte
}

type user struct {
	admin      bool
	iterations int
	salt, hash []byte
	cachedHash []byte // the fast hash of the password, after a login
}

// iterations is the PBKDF2 iteration count, chosen so that a check takes a tenth of a second. Tests
// lower it.
var iterations = 200_000

const (
	saltSize = 16
	hashSize = sha256.Size
	// maxUsers, maxName and maxPassword limit AUTH ADD.
	maxUsers    = 10_000
	maxName     = 255
	maxPassword = 1024
)

// Errors returned by Users.
var (
	// ErrUser means that a user already exists, or does not exist.
	ErrUser = errors.New("user")
	// ErrPassword means that the user or the password is wrong, without revealing which.
	ErrPassword = errors.New("authorization failed")
)

// Add adds a user. The first user becomes an administrator, who may use the AUTH commands.
func (u *Users) Add(name, password string) error {
	switch {
	case name == "" || len(name) > maxName:
		return fmt.Errorf("%w: want a name of 1 to %d bytes", ErrUser, maxName)
	case password == "" || len(password) > maxPassword:
		return fmt.Errorf("%w: want a password of 1 to %d bytes", ErrUser, maxPassword)
	}
	added := &user{iterations: iterations, salt: make([]byte, saltSize)}
	rand.Read(added.salt)
	added.hash = added.derive(password)
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.byName[name] != nil:
		return fmt.Errorf("%w already exists; remove it first", ErrUser)
	case len(u.byName) >= maxUsers:
		return fmt.Errorf("%w: there are %d already", ErrUser, maxUsers)
	}
	if u.byName == nil {
		u.byName = map[string]*user{}
	}
	added.admin = len(u.byName) == 0
	u.byName[name] = added
	if err := u.writeLocked(); err != nil {
		delete(u.byName, name)
		return err
	}
	return nil
}

// Remove removes a user. The user's sessions continue.
func (u *Users) Remove(name string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	removed := u.byName[name]
	switch {
	case removed == nil:
		return fmt.Errorf("%w not found", ErrUser)
	case removed.admin && len(u.byName) > 1 && u.adminsLocked() == 1:
		return fmt.Errorf("%w is the only administrator; remove the others first", ErrUser)
	}
	delete(u.byName, name)
	if err := u.writeLocked(); err != nil {
		u.byName[name] = removed
		return err
	}
	return nil
}

func (u *Users) adminsLocked() (n int) {
	for _, user := range u.byName {
		if user.admin {
			n++
		}
	}
	return n
}

// Names returns the names of the users, sorted.
func (u *Users) Names() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	names := make([]string, 0, len(u.byName))
	for name := range u.byName {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// checkCached checks a password against the cache, which is fast. known reports whether the user
// exists.
func (u *Users) checkCached(name, password string) (valid, admin, known bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	user := u.byName[name]
	if user == nil {
		return false, false, false
	}
	valid = user.cachedHash != nil && hmac.Equal(user.cachedHash, u.cacheHashLocked(user, password))
	return valid, user.admin, true
}

// check checks a password. It takes the same time for an unknown user.
func (u *Users) check(name, password string) (admin bool, err error) {
	u.mu.Lock()
	found := u.byName[name]
	u.mu.Unlock()
	candidate := found
	if candidate == nil || len(password) > maxPassword {
		candidate, found = dummyUser(), nil
	}
	valid := subtle.ConstantTimeCompare(candidate.derive(password[:min(len(password), maxPassword)]), candidate.hash) == 1
	if found == nil || !valid {
		return false, ErrPassword
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	found.cachedHash = u.cacheHashLocked(found, password)
	return found.admin, nil
}

// dummyUser returns a user for which no password is valid.
func dummyUser() *user {
	return &user{iterations: iterations, salt: make([]byte, saltSize), hash: make([]byte, hashSize)}
}

// derive returns the stored hash of a password.
func (u *user) derive(password string) []byte {
	hash, err := pbkdf2.Key(sha256.New, password, u.salt, u.iterations, hashSize)
	if err != nil {
		panic(err) // cannot happen: the sizes are valid constants
	}
	return hash
}

// cacheHashLocked returns the hash of a password for the cache.
func (u *Users) cacheHashLocked(account *user, password string) []byte {
	if u.secret == nil {
		u.secret = make([]byte, hashSize)
		rand.Read(u.secret)
	}
	mac := hmac.New(sha256.New, u.secret)
	mac.Write(account.salt)
	mac.Write([]byte(password))
	return mac.Sum(nil)
}

// maxIterations limits the iteration count in a users file, so that a password check takes at most
// a few seconds.
const maxIterations = 10_000_000

// usersFormat is the format version of a users file, which is stated in the file's first line.
// Files without that line have version 1.
const usersFormat = 1

// usersHeader is the first line of a users file.
var usersHeader = fmt.Sprintf("%s%d: name, role, hash, iterations, salt, hash. Written by AUTH ADD.\n", usersHeaderPrefix, usersFormat)

const usersHeaderPrefix = "# Users of a SAM bridge, format "

// maxUsersFile is the maximum file size in bytes, enough for a hundred thousand users.
const maxUsersFile = 16 << 20

// OpenUsers reads a users file, which is rewritten whenever the users change. A missing file has no
// users. Other users of the machine must not be able to read it.
func OpenUsers(path string) (*Users, error) {
	u := &Users{path: path, byName: map[string]*user{}}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return u, nil
	case err != nil:
		return nil, fmt.Errorf("users' file: %w", err)
	}
	if err := userfile.CheckPrivate(path, info); err != nil {
		return nil, fmt.Errorf("users' file %w", err)
	}
	text, err := userfile.Read(path, maxUsersFile, "file of users")
	if err != nil {
		return nil, fmt.Errorf("users' file: %w", err)
	}
	n := 0
	for line := range strings.Lines(string(userfile.Text(text))) {
		n++
		if err := u.readLine(strings.TrimSpace(line)); err != nil {
			return nil, userfile.Mistake(fmt.Errorf("users' file %s, line %d: %w", path, n, err))
		}
	}
	return u, nil
}

// Reload rereads the users file after another program has changed it. It calls commit once the file
// is known to be valid. If reading or commit fails, the users are unchanged. Sessions of removed
// users continue.
func (u *Users) Reload(commit func() error) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.path == "" {
		return commit()
	}
	// A missing file is acceptable, as at the start, unless that would drop existing users.
	if _, err := os.Stat(u.path); err != nil && (len(u.byName) > 0 || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("users' file: %w", err)
	}
	loaded, err := OpenUsers(u.path)
	if err == nil {
		err = commit()
	}
	if err == nil {
		u.byName = loaded.byName
	}
	return err
}

// readLine parses a comment, or a line "name role pbkdf2-sha256 iterations salt hash" with name,
// salt and hash in base64.
func (u *Users) readLine(line string) error {
	if format, ok := strings.CutPrefix(line, usersHeaderPrefix); ok {
		format, _, _ = strings.Cut(format, ":")
		if n, err := strconv.Atoi(format); err != nil || n > usersFormat {
			return fmt.Errorf("the file has format %.20s, but this program reads %d: use the version that wrote it, or a later one", format, usersFormat)
		}
	}
	if line == "" || line[0] == '#' {
		return nil
	}
	fields := strings.Fields(line)
	if len(fields) != 6 || fields[2] != "pbkdf2-sha256" || (fields[1] != "admin" && fields[1] != "user") {
		return errors.New("want name, admin or user, pbkdf2-sha256, iterations, salt and hash")
	}
	entry := user{admin: fields[1] == "admin"}
	var err error
	entry.iterations, err = strconv.Atoi(fields[3])
	if err != nil || entry.iterations < 1 || entry.iterations > maxIterations {
		return fmt.Errorf("want 1 to %d iterations", maxIterations)
	}
	name, err1 := base64.StdEncoding.DecodeString(fields[0])
	salt, err2 := base64.StdEncoding.DecodeString(fields[4])
	hash, err3 := base64.StdEncoding.DecodeString(fields[5])
	if errors.Join(err1, err2, err3) != nil || len(name) == 0 || len(salt) < 8 || len(hash) != hashSize {
		return errors.New("name, salt or hash is not base64 of the right size")
	}
	if u.byName[string(name)] != nil {
		return errors.New("the name occurs twice")
	}
	entry.salt, entry.hash = salt, hash
	u.byName[string(name)] = &entry
	return nil
}

// writeLocked writes the file, if there is one.
func (u *Users) writeLocked() error {
	if u.path == "" {
		return nil
	}
	text := []byte(usersHeader)
	encode := base64.StdEncoding.EncodeToString
	for name, user := range u.byName {
		role := "user"
		if user.admin {
			role = "admin"
		}
		text = fmt.Appendf(text, "%s %s pbkdf2-sha256 %d %s %s\n", encode([]byte(name)), role, user.iterations, encode(user.salt), encode(user.hash))
	}
	if err := atomicfile.Replace(u.path, text, 0o600); err != nil {
		return fmt.Errorf("users' file: %w", err)
	}
	return nil
}
