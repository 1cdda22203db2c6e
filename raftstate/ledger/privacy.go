package ledger

import (
	"fmt"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// PrivacyVersion is the first version with private Destinations. A program without it would publish their
// LeaseSets unencrypted, and refuse a state of this version.
const PrivacyVersion = 7

// maxSealedClients limits Privacy.Clients, in bytes.
const maxSealedClients = 8 << 10

// Privacy makes a Destination's LeaseSets encrypted. The zero value means that it is public. No command
// and no restore makes a private Destination public again.
type Privacy struct {
	// Revision counts the changes, starting at 1.
	Revision uint64
	// Auth is how visitors are authorised: up to 64 characters of a-z 0-9 . - _
	Auth string
	// Clients is the encrypted list of clients. It is empty until a list has been set.
	Clients string
}

// Private reports whether the Destination's LeaseSets must be encrypted.
func (d Destination) Private() bool { return d.Privacy.Revision != 0 }

// PutPrivacy returns the command that replaces a Destination's Privacy. It fails with ErrStale unless
// p.Revision is one more than the current revision.
func PutPrivacy(destination i2p.Hash, p Privacy) *statepb.Command {
	return &statepb.Command{
		Version: PrivacyVersion,
		Op: &statepb.Command_PutPrivacy{
			PutPrivacy: &statepb.PutPrivacy{DestinationHash: destination[:], Privacy: p.toPB()},
		},
	}
}

func (s *State) putPrivacy(cmd *statepb.PutPrivacy) error {
	hash := i2p.Hash(cmd.GetDestinationHash())
	next := privacyFromPB(cmd.GetPrivacy())
	d := s.Destinations[hash]
	if next.Revision != d.Privacy.Revision+1 {
		return fmt.Errorf("privacy revision %d does not follow revision %d: %w", next.Revision, d.Privacy.Revision, ErrStale)
	}
	d.Privacy = next
	return s.setDestination(hash, d)
}

func validPrivacy(version uint32, p *statepb.Privacy) error {
	if version < PrivacyVersion {
		return fmt.Errorf("private Destination in version %d, want version %d: %w", version, PrivacyVersion, ErrInvalid)
	}
	if p.GetRevision() == 0 || len(p.GetClients()) > maxSealedClients {
		return fmt.Errorf("privacy has revision %d and %d bytes of clients, want a revision and up to %d bytes: %w",
			p.GetRevision(), len(p.GetClients()), maxSealedClients, ErrInvalid)
	}
	return ValidName("authorisation", p.GetAuth())
}

func validPutPrivacy(version uint32, cmd *statepb.PutPrivacy) error {
	if err := validHash("Destination", cmd.GetDestinationHash()); err != nil {
		return err
	}
	return validPrivacy(version, cmd.GetPrivacy())
}

func (d *Destination) restorePrivacy(version uint32, pb *statepb.Privacy) error {
	if pb == nil {
		return nil
	}
	d.Privacy = privacyFromPB(pb)
	return validPrivacy(version, pb)
}

func (p Privacy) toPB() *statepb.Privacy {
	if p == (Privacy{}) {
		return nil
	}
	return &statepb.Privacy{Revision: p.Revision, Auth: p.Auth, Clients: []byte(p.Clients)}
}

func privacyFromPB(pb *statepb.Privacy) Privacy {
	return Privacy{Revision: pb.GetRevision(), Auth: pb.GetAuth(), Clients: string(pb.GetClients())}
}
