package userfile

import (
	"encoding/binary"
	"os"

	"golang.org/x/sys/unix"
)

// The extended attribute that holds a file's access control list, and the layout of its entries:
// see acl(5) and linux/posix_acl_xattr.h.
const (
	aclName    = "system.posix_acl_access"
	aclVersion = 2
	aclHeader  = 4 // version
	aclEntry   = 8 // tag, permissions, ID
	aclUser    = 0x02
	aclGroup   = 0x04 // the file's group
	aclGroups  = 0x08 // a named group
	aclOther   = 0x20
)

// HasACL reports whether a file has an access control list.
func HasACL(path string) bool {
	_, err := unix.Getxattr(path, aclName, nil)
	return err == nil
}

// hasPrivateACL reports whether a file has an access control list that lets only its owner, root
// and the user of this process read it.
func hasPrivateACL(path string) bool {
	list := make([]byte, 1<<10)
	n, err := unix.Getxattr(path, aclName, list)
	if err != nil || n < aclHeader || binary.LittleEndian.Uint32(list) != aclVersion {
		return false
	}
	for entry := list[aclHeader:n]; len(entry) >= aclEntry; entry = entry[aclEntry:] {
		tag := binary.LittleEndian.Uint16(entry)
		rights := binary.LittleEndian.Uint16(entry[2:])
		id := binary.LittleEndian.Uint32(entry[4:])
		switch {
		case rights == 0:
		case tag == aclGroup || tag == aclGroups || tag == aclOther:
			return false
		case tag == aclUser && id != 0 && int(id) != os.Geteuid():
			return false
		}
	}
	return true
}

// isReadOnlyMount reports whether the file at path is on a read-only mount.
func isReadOnlyMount(path string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && stat.Flags&unix.ST_RDONLY != 0
}
