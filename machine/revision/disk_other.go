//go:build !linux

package revision

import "errors"

func freeSpace(string) (bytes int64, known bool) { return 0, false }

func syncFileSystem(string) error { return errors.ErrUnsupported }
