package userfile

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A secret of systemd's LoadCredential for a service with a User has mode 0440 by an access
// list that lets in nobody else.
func TestAccessList(t *testing.T) {
	const owner, mask, none = 0x01, 0x10, 0xffffffff
	type entry struct {
		tag, rights uint16
		id          uint32
	}
	us := uint32(os.Geteuid())
	for name, test := range map[string]struct {
		list []entry
		want bool
	}{
		"for us":           {[]entry{{owner, 4, none}, {aclUser, 4, us}, {aclGroup, 0, none}, {mask, 4, none}, {aclOther, 0, none}}, true},
		"for another user": {[]entry{{owner, 4, none}, {aclUser, 4, us + 1}, {aclGroup, 0, none}, {mask, 4, none}, {aclOther, 0, none}}, false},
		"for the group":    {[]entry{{owner, 4, none}, {aclUser, 4, us}, {aclGroup, 4, none}, {mask, 4, none}, {aclOther, 0, none}}, false},
		"for a group":      {[]entry{{owner, 4, none}, {aclGroup, 0, none}, {aclGroups, 4, 100}, {mask, 4, none}, {aclOther, 0, none}}, false},
	} {
		path := filepath.Join(t.TempDir(), "credential")
		if err := os.WriteFile(path, []byte("s3cret"), 0o600); err != nil {
			t.Fatal(err)
		}
		list := binary.LittleEndian.AppendUint32(nil, aclVersion)
		for _, e := range test.list {
			list = binary.LittleEndian.AppendUint16(list, e.tag)
			list = binary.LittleEndian.AppendUint16(list, e.rights)
			list = binary.LittleEndian.AppendUint32(list, e.id)
		}
		if err := unix.Setxattr(path, aclName, list, 0); errors.Is(err, unix.ENOTSUP) {
			t.Skip("no access lists here")
		} else if err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := IsPrivate(path, info); got != test.want {
			t.Errorf("%s, mode %v: private %v", name, info.Mode(), got)
		}
	}
}
