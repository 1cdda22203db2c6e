package fence

import (
	"errors"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// ErrDataAwaited means that a service does not run, because the live copy of its site is lost.
var ErrDataAwaited = errors.New("the live copy's data is awaited")

// A Place says where a site's data is, as one backend sees it.
type Place int

// The places of a site's data.
const (
	Unknown   Place = iota // no leader has responded yet
	Shared                 // the leader knows of no data, and has not chosen this backend
	Unchosen               // likewise, but one backend is to serve at a time, and none is chosen yet
	Unsettled              // there is data, but no backend is chosen for it
	Here                   // this backend is chosen
	Elsewhere              // another backend is chosen, and has data
	Lost                   // the chosen backend's directory is gone, or it cannot show the live copy
)

// A LiveCopy is what the leader has reported of a site's data.
type LiveCopy struct {
	Place Place
	// HasData means that the site's services have data, or may have had some.
	HasData bool
	// Chosen is the chosen backend, or "".
	Chosen string
	// Copy identifies the live copy. It is 0 if the chosen backend's files are accepted as they are.
	Copy uint64
	// IsDrained means that this backend gets no new visitors.
	IsDrained bool
	// HasFailover means that the Place is Shared, and that several backends serve.
	HasFailover bool
	// Services are those that can have data on the backends that hold some, if the Place is Unsettled.
	Services []string
	// IsOutranked means that the Place is Unsettled, and that another backend has the better claim unless this one has files.
	IsOutranked bool
	// WasChosen means that the Place is Lost, and that this backend has the lost one's name.
	WasChosen bool
	// Command is the command line that chooses this backend instead of a lost copy.
	Command string
	// AwaitsOwner means that another backend, usually the owner, may be about to report data.
	AwaitsOwner bool
	// Move is the zero value unless the leader has ordered one from or to this backend.
	Move Move

	// Group is nil if the data has never been replicated. It must not be modified.
	Group *controlpb.Group
	// Self is this backend's name, and Backends are those of all, connected or not.
	Self     string
	Backends []string
	// HasPermit means that this backend may serve alone at the moment.
	HasPermit bool
	// LastBackup is the latest that any backend has reported, or zero.
	LastBackup time.Time
}

// A Move is the leader's order to carry the live copy to another backend.
type Move struct {
	ID uint64
	// To is the other backend, or "" if this one receives the data.
	To string
}

// A MoveReport is the progress of a Move, on the backend that sends the data. Its fields are as in controlpb.MoveReport.
type MoveReport struct {
	ID            uint64
	Step          string
	Sent          int64
	Paused, Ready bool
	Err, Warning  string
}

// A DataReport is what a backend's services reply to a LiveCopy.
type DataReport struct {
	// Services are the sorted names of those that can have data. Starting means that one of them is not running yet.
	Services []string
	Starting bool
	// HasData means that one of them has data, other than an older copy.
	HasData bool
	// These are as in controlpb.Placement.
	HasFiles, IsFresh  bool
	Copy               uint64
	IsMissing, MaySave bool
	HasUnmerged        bool
	FirstFile          string
	BackupUnix         *int64
	WrittenUnix        int64
	// IsLive means that they have acted on the place Here.
	IsLive bool
	// Prepared means that they have acted on the place Lost or Unsettled. LacksData means that they must get no visitors.
	Prepared, LacksData bool
	// Move has the ID 0 if they have sent no data.
	Move MoveReport
	// Group is nil if they cannot replicate their data.
	Group *controlpb.GroupReport
}

// A DataGuard keeps a backend's services from serving empty or older directories.
type DataGuard interface {
	// Follow is called periodically, by one goroutine at a time.
	Follow(LiveCopy) DataReport
}
