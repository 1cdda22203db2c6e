package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/quantity"
)

// This file says where each site's data is, which losses that lets the site survive, and when it was backed up.

// LocalData is what a machine knows of a site's data without asking a leader.
type LocalData struct {
	// Chosen is the machine that a leader has last named, if any. Otherwise IsHere means that this one has the data.
	Chosen string
	IsHere bool
	// NeedsPermit is as in Site.
	NeedsPermit  bool
	IsReplicated bool
	// ReplicaUnix is the time of the last write in its own replica, or 0.
	ReplicaUnix int64
	// BackupUnix is as in controlpb.Placement.
	BackupUnix *int64
}

// SetData records that the services of a node, or of the part that serves one site, have data.
func (s *Snapshot) SetData(data LocalData) {
	s.data = &data
	if data.BackupUnix != nil {
		Measure(s, "onelease_data_last_backup_timestamp_seconds", *data.BackupUnix)
	}
}

// Losses says which single machines a site with data could lose. It is the zero value if that is unknown.
type Losses struct {
	Tolerated, Fatal []string
	// CouldReplicate means that the site has enough machines for replicate-data, and lacks that key.
	CouldReplicate bool
}

// SiteData describes the data of a site, for the status page and "onelease status".
type SiteData struct {
	Site string `json:"site"` // empty on a separate backend
	// Machine has the live copy. It is empty if none has, or the node has no name. Place says that in words.
	Machine    string `json:"machine"`
	Place      string `json:"place"`
	Replicated bool   `json:"replicated"`
	// Copies are all others. Without a leader it has at most this machine's replica, and is otherwise null.
	Copies []Copy `json:"copies"`
	// Survives lists the machines of which any one may be lost, and Tolerates says that in words. Both are empty while
	// the site is down, or there is no leader.
	Survives  []string `json:"survives,omitempty"`
	Tolerates string   `json:"tolerates,omitempty"`
	Advice    string   `json:"advice,omitempty"`
	// LastBackup is when the last complete backup began. It is null if none has, or unless KnowsBackups is set.
	LastBackup   *time.Time `json:"last_backup"`
	KnowsBackups bool       `json:"knows_backups"`
}

// A Copy is what one machine has of a site's data, besides the live copy.
type Copy struct {
	Machine string `json:"machine"`
	State   string `json:"state"`
	// Written is the time of its last write. It is null if that is unknown, or the copy is current.
	Written *time.Time `json:"written"`
}

var copyStates = map[controlpb.DataCopy_State]string{
	controlpb.DataCopy_STATE_UNKNOWN:  "may lag",
	controlpb.DataCopy_STATE_CURRENT:  "current",
	controlpb.DataCopy_STATE_BEHIND:   "behind",
	controlpb.DataCopy_STATE_OUTDATED: "outdated",
	controlpb.DataCopy_STATE_UNMERGED: "unmerged",
	controlpb.DataCopy_STATE_PART:     "a part",
}

// addLocalData completes the cluster's view of a site's data, which may be absent or older.
func (j *judgement) addLocalData(site *Site, leaders *controlpb.Data, local *LocalData) {
	site.Data = cmp.Or(leaders, site.Data)
	if site.Data != nil {
		site.backupUnix = site.Data.BackupUnix
	}
	if local == nil {
		return
	}

	if site.Data == nil {
		site.Data = &controlpb.Data{Chosen: local.Chosen, Replicated: local.IsReplicated, Stored: true}
		site.NeedsPermit = site.NeedsPermit || local.NeedsPermit
		switch {
		case local.Chosen != "":
		case local.IsHere:
			site.Data.Chosen = j.cluster.Self
		default:
			site.Data.State = controlpb.Data_STATE_UNSETTLED
		}
	}
	if site.Data.GetStored() && local.ReplicaUnix != 0 && holderOf(site.Data) != j.cluster.Self { // only a leader knows the others
		site.Data = proto.CloneOf(site.Data)
		site.Data.Copies = []*controlpb.DataCopy{{Backend: j.cluster.Self, WrittenUnix: local.ReplicaUnix}}
	}
	if site.backupUnix == nil || (local.BackupUnix != nil && *local.BackupUnix > *site.backupUnix) {
		site.backupUnix = local.BackupUnix
	}
}

// listData returns Verdict.Data.
func (j *judgement) listData() (all []SiteData) {
	sites := j.sites
	if local := j.snapshot.data; local != nil { // a separate backend
		var site Site
		j.addLocalData(&site, nil, local)
		sites = []Site{site}
	}

	for _, site := range sites {
		if site.Data != nil {
			all = append(all, describeData(site))
		}
	}
	return all
}

func describeData(site Site) SiteData {
	d := SiteData{Site: site.Name, Machine: holderOf(site.Data), Place: describePlace(site.Data), Replicated: site.Data.GetReplicated()}
	if site.backupUnix != nil {
		d.KnowsBackups = true
		d.LastBackup = timeOfUnix(*site.backupUnix)
	}

	if !site.Data.GetStored() {
		d.Copies = []Copy{}
	}
	for _, c := range site.Data.GetCopies() {
		d.Copies = append(d.Copies, Copy{Machine: c.GetBackend(), State: copyStates[c.GetState()], Written: timeOfUnix(c.GetWrittenUnix())})
	}

	if site.State != SiteDown && site.Cause != controlpb.Cause_CAUSE_TAKEOVER {
		d.Survives = site.Losses.Tolerated
		d.Tolerates = describeLosses(site.Losses, d.Machine)
	}
	if site.Losses.CouldReplicate {
		d.Advice = "with replicate-data, the site would survive the loss of any one machine: see docs/replication.md"
	}
	return d
}

func timeOfUnix(seconds int64) *time.Time {
	if seconds == 0 {
		return nil
	}
	return TimeOrNull(time.Unix(seconds, 0))
}

// holderOf returns the machine that has the live copy, or "". data may be nil.
func holderOf(data *controlpb.Data) string {
	if data.GetState() != controlpb.Data_STATE_PLACED {
		return ""
	}
	return data.GetChosen()
}

func describePlace(data *controlpb.Data) string {
	machine := cmp.Or(data.GetChosen(), "this machine")
	switch state := data.GetState(); {
	case state == controlpb.Data_STATE_UNSETTLED && data.GetStored():
		return "on a machine that is not known at the moment"
	case state == controlpb.Data_STATE_UNSETTLED:
		return "on no single machine"
	case state == controlpb.Data_STATE_UNHELD:
		return "replicated, and last held by " + machine
	case state == controlpb.Data_STATE_LOST:
		return "lost with " + machine
	case data.GetReplicated():
		return "on " + machine + ", replicated"
	}
	return "on " + machine
}

// describeLosses continues the word "tolerates". It returns "" if l is unknown.
func describeLosses(l Losses, holder string) string {
	fatal := strings.Join(l.Fatal, " or ")
	if others := slices.DeleteFunc(slices.Clone(l.Fatal), func(m string) bool { return m == holder }); len(others) < len(l.Fatal) {
		fatal = holder + ", which has its data"
		if len(others) > 0 {
			fatal += ", or of " + strings.Join(others, " or ")
		}
	}

	switch {
	case len(l.Tolerated) == 0 && len(l.Fatal) == 0:
		return ""
	case len(l.Fatal) == 0:
		return "the loss of any one machine"
	case len(l.Tolerated) == 0:
		return "the loss of no " + either(len(l.Fatal) == 1, "machine", "further machine")
	}
	return "the loss of " + strings.Join(l.Tolerated, " or ") + ", but not of " + fatal
}

// describeTolerances returns a sentence for each group of sites that tolerate the same.
func describeTolerances(all []SiteData) (sentences []string) {
	var texts []string
	sites := map[string][]string{}
	for _, d := range all {
		if d.Tolerates != "" && sites[d.Tolerates] == nil {
			texts = append(texts, d.Tolerates)
		}
		sites[d.Tolerates] = append(sites[d.Tolerates], d.Site)
	}

	for _, text := range texts {
		subject := "Each of the sites " + strings.Join(sites[text], ", ")
		switch count := len(sites[text]); {
		case count == 1:
			subject = "Site " + sites[text][0]
		case count > maxNames:
			subject = "Each of " + quantity.Of(count, "site")
		}
		sentences = append(sentences, subject+" tolerates "+text+".")
	}
	return sentences
}

func describeRoute(m *controlpb.DataMove) string { return " from " + m.GetFrom() + " to " + m.GetTo() }

// handoverCauses keep a site's visitors waiting while it passes from one machine to another.
var handoverCauses = []controlpb.Cause{
	controlpb.Cause_CAUSE_NO_PERMIT, controlpb.Cause_CAUSE_NO_OWNER, controlpb.Cause_CAUSE_NO_BACKEND, controlpb.Cause_CAUSE_RESTART,
	controlpb.Cause_CAUSE_ROUTERS, controlpb.Cause_CAUSE_LEASE_SET,
}

// applyHandover counts the steps of a move or a takeover as its pause. Each machine sees others, and at other moments.
func applyHandover(site *Site) {
	isWaiting := site.State == SiteDown || site.State == SitePaused
	if !isWaiting || !slices.Contains(handoverCauses, site.Cause) {
		return
	}

	handover := site.Data.GetHandover()
	hasStopped := site.Cause == controlpb.Cause_CAUSE_NO_PERMIT || site.Cause == controlpb.Cause_CAUSE_RESTART
	if move := site.Data.GetMove(); move != nil && (move.GetPaused() || hasStopped) {
		handover = controlpb.Cause_CAUSE_MOVE
	}
	if handover != controlpb.Cause_CAUSE_UNSPECIFIED {
		site.State = SitePaused
		site.Cause = handover
	}
}

// applyMajority decides the state of a site that needs a permit, while there is no leader. A machine that is only cut off
// sees the same, so it is sure only of the data that no other has.
func (j *judgement) applyMajority(site *Site) {
	if j.cluster.Leader != "" || !site.NeedsPermit || site.State != SiteUnknown {
		return
	}

	reachable, _ := j.reachable(site.Name)
	isOnlyHere := holderOf(site.Data) == j.cluster.Self && j.cluster.Self != "" && !site.Data.GetReplicated()
	switch lacksPermit := j.cluster.HasNoPermits || reachable.Cause == controlpb.Cause_CAUSE_NO_LEADER; {
	case !lacksPermit:
	case isOnlyHere:
		site.State = SiteDown
		site.Cause = controlpb.Cause_CAUSE_NO_LEADER
		site.Reason = "a site with data is not served until its machine reaches a majority"
	case !j.cluster.CutOff:
		site.awaitsMajority = true
	}
}

// A dataRecord is what an incidentLog remembers of a site's data.
type dataRecord struct {
	holder     string
	move       *controlpb.DataMove // the last one that was in progress, until its end is known
	endedMove  uint64
	backupUnix int64
}

// recordData adds the moves, takeovers and backups that have ended since the last Snapshot.
func (l *incidentLog) recordData(site Site, r *dataRecord, now time.Time) {
	add := func(severity Severity, text string) {
		l.add(Incident{At: now, Site: site.Name, Severity: severity, Text: text})
	}

	if unix := site.backupUnix; unix != nil && *unix > r.backupUnix {
		r.backupUnix = *unix
		if *unix >= l.start.Unix() {
			add(Good, "The data was backed up")
		}
	}

	data := site.Data
	if data == nil || site.State == SiteUnknown || site.Cause == controlpb.Cause_CAUSE_NO_LEADER {
		return
	}
	ended := data.GetEndedMove()
	if holder := holderOf(data); holder != "" && holder != r.holder {
		leadsHere := func(m *controlpb.DataMove) bool { return m.GetTo() == holder && m.GetError() == "" }
		switch {
		case r.holder == "":
		case slices.ContainsFunc([]*controlpb.DataMove{data.GetMove(), ended, r.move}, leadsHere):
			add(Good, "Moved from "+r.holder+" to "+holder)
		case data.GetReplicated():
			add(Warn, "Takeover by "+holder+" from "+r.holder)
		default:
			add(Warn, strings.TrimSuffix("The data is now on "+holder+" instead of "+r.holder+": "+data.GetMoveReason(), ": "))
		}
		r.holder = holder
	}

	if data.GetStored() { // it has no moves
		return
	}
	if ended.GetError() != "" && ended.GetId() != r.endedMove {
		add(Warn, "The move"+describeRoute(ended)+" failed: "+ended.GetError())
	}
	r.endedMove = cmp.Or(ended.GetId(), r.endedMove)

	isForgotten := r.move != nil && r.move.GetId() != data.GetMove().GetId() && r.move.GetId() != r.endedMove
	if isForgotten && r.move.GetTo() != data.GetChosen() {
		add(Warn, "The move"+describeRoute(r.move)+" failed: the leader has changed")
	}
	r.move = data.GetMove()
}
