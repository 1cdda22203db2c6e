package replica

import (
	"bufio"
	"encoding/binary"
	"io"
	"os"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// A spool holds the entries of one cut in a file, so that the program can continue while they are sent.
type spool struct {
	encoder cutfile.Encoder
	files   *files
	config  *Config
	file    *os.File // nil before the first entry
	size    int64    // in bytes
}

// newSpool returns a spool for the cut that follows the tree's last entry.
func newSpool(f *files, c *Config) *spool {
	head := f.tree.Head()
	s := &spool{files: f, config: c}
	s.encoder = cutfile.Encoder{Epoch: head.Epoch, Sequence: head.Sequence, Emit: s.write}
	return s
}

func (s *spool) write(entry []byte) (err error) {
	if err := s.config.checkRoom(s.files.dir, int64(len(entry))); err != nil {
		return err
	}
	if s.file == nil {
		s.file, err = atomicfile.Scratch(s.files.tempPath())
		if err != nil {
			return err
		}
	}

	s.size += int64(len(entry))
	if err := binary.Write(s.file, binary.BigEndian, uint32(len(entry))); err != nil {
		return err
	}
	_, err = s.file.Write(entry)
	return err
}

// finish ends the cut, and passes its entries to use, which may keep them.
func (s *spool) finish(label string, use func(entry []byte) error) error {
	if err := s.encoder.Add(cutfile.Finish{Label: label, Time: time.Now().UnixNano()}); err != nil {
		return err
	}
	if _, err := s.file.Seek(0, io.SeekStart); err != nil {
		return err
	}

	in := bufio.NewReader(s.file)
	for remaining := s.size; remaining > 0; {
		var size uint32
		if err := binary.Read(in, binary.BigEndian, &size); err != nil {
			return err
		}
		entry := make([]byte, min(int64(size), remaining))
		if _, err := io.ReadFull(in, entry); err != nil {
			return err
		}
		remaining -= int64(len(entry))

		if err := use(entry); err != nil {
			return err
		}
	}
	return nil
}

func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
	}
}
