package ledger

import (
	"bytes"
	"fmt"

	"github.com/onelease/onelease/raftstate/statepb"
)

const (
	// deploymentVersion is the first version with a Deployment.
	deploymentVersion = 8
	// maxDeploymentSize limits Deployment.Record, in bytes.
	maxDeploymentSize = 16 << 10
)

// A Deployment says which revision of "onelease apply" the machines serve. It is zero before the first one.
type Deployment struct {
	// Seq increases with every change.
	Seq uint64
	// Record has the revisions' numbers and digests. The state does not interpret it.
	Record []byte
}

// PutDeployment returns the command that replaces the Deployment. It fails with ErrStale unless Seq increases.
func PutDeployment(d Deployment) *statepb.Command {
	return &statepb.Command{Version: deploymentVersion, Op: &statepb.Command_PutDeployment{PutDeployment: d.toPB()}}
}

func (d Deployment) toPB() *statepb.Deployment {
	if d.Seq == 0 {
		return nil
	}
	return &statepb.Deployment{Seq: d.Seq, Record: d.Record}
}

func validDeployment(version uint32, pb *statepb.Deployment) error {
	switch {
	case version < deploymentVersion:
		return fmt.Errorf("deployment in version %d, want version %d: %w", version, deploymentVersion, ErrInvalid)
	case pb.GetSeq() == 0:
		return fmt.Errorf("deployment has no sequence number: %w", ErrInvalid)
	case len(pb.GetRecord()) > maxDeploymentSize:
		return fmt.Errorf("deployment has %d bytes, want at most %d: %w", len(pb.GetRecord()), maxDeploymentSize, ErrInvalid)
	}
	return nil
}

func (s *State) putDeployment(pb *statepb.Deployment) error {
	if pb.GetSeq() <= s.Deployment.Seq {
		return fmt.Errorf("deployment %d is not later than deployment %d: %w", pb.GetSeq(), s.Deployment.Seq, ErrStale)
	}
	s.Deployment = Deployment{Seq: pb.GetSeq(), Record: bytes.Clone(pb.GetRecord())}
	return nil
}

func (s *State) restoreDeployment(pb *statepb.Deployment) error {
	if pb == nil {
		return nil
	}
	if err := validDeployment(s.Version, pb); err != nil {
		return err
	}
	return s.putDeployment(pb)
}
