package serviceset

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/monitor/admin"
)

// This file makes the check of each service's data.

// checkData names the copies of each service's data, and warns of whatever needs the operator.
func (set *Set) checkData(s *admin.Snapshot) {
	for _, store := range plugindata.AllIn(set.config.Dir) {
		warnings := set.dataWarnings(store)
		if text := strings.Join(slices.Concat(warnings, describeCopies(store)), "; "); text != "" {
			s.Advise("data "+store.Name(), len(warnings) == 0, text, text)
		}
	}
}

func (set *Set) dataWarnings(store *plugindata.Store) (warnings []string) {
	add := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }

	if unclean := set.describeUncleanStop(store.Name()); unclean != "" {
		add("%s", unclean)
	}
	if !set.usesDir(store.Name()) && hasState(store) && store.CheckData() == nil { // the operator may have moved it away
		add("%s", set.describeUnused(store))
	}
	if err := store.CheckNoLink(); err != nil {
		add("%v", err)
	}
	if store.LacksRoom() {
		add("the disk is filling up: make room, since copies that take much of it are deleted shortly before it is full, unless you have renamed them")
	}

	for _, u := range set.managed() {
		if u.store() != store {
			continue
		}
		if err := u.roomErr.Load(); err != nil && *err != nil {
			add("%v", *err)
		}
		if err := u.replicationErr.Load(); err != nil && *err != nil {
			add("replicate-data cannot cover the data: %v", *err)
		}
		if file := u.strandedFile(); file != "" {
			add("the site does not use this machine's data, such as %q, which may hold the only copy of a write: "+
				"merge what the site lacks, and then remove it, or move it away; if the plugin only reads a file that its settings name, run chmod a-w on that everywhere", file)
		}
	}

	if copies := store.Unmerged(); len(copies) > 0 {
		add("data that a restore or a move has replaced, which may hold the only copy of a write "+
			"(merge what the site lacks, and then remove it, or rename it to data.before-NAME): %s", strings.Join(copies, ", "))
	}
	if copies := store.ExitCopies(); len(copies) > 0 {
		add("files from the exit of a replaced process, which its successor may not have read "+
			"(remove them if the site lacks no data, as when the new version has created these files; "+
			"otherwise see docs/plugin-data.md, since a return to them drops newer writes): %s", strings.Join(copies, ", "))
	}
	return warnings
}

// describeUnused explains data without a service. The operator's file may have the right name already, as after a
// refused deployment. So a name is suggested only for a running plugin that has another.
func (set *Set) describeUnused(store *plugindata.Store) string {
	text := fmt.Sprintf("no service uses the data in %s, since plugin %s was removed or refused: deploy it again, or move that directory away", store.Data(), store.Name())

	var others []string
	for _, u := range set.current() {
		if u.Builtin == "" && !set.linked {
			others = append(others, u.Name)
		}
	}
	if len(others) > 0 {
		text += fmt.Sprintf("; if it now runs as %s, give it name = %q", strings.Join(others, " or "), store.Name())
	}
	return text
}

// describeCopies names the copies that need no action.
func describeCopies(store *plugindata.Store) (texts []string) {
	add := func(text string, paths []string) {
		if len(paths) > 0 {
			texts = append(texts, text+strings.Join(paths, ", "))
		}
	}

	add("copies from before releases: ", store.Kept())
	add("files that a refused release or a restore has displaced: ", store.Displaced())
	add("outdated copies from before the site moved away: ", store.Outdated())
	add("a replaced process is still stopping, and any files that it leaves will be kept in ", store.ExpectedCopies())
	return texts
}

// strandedFile returns a file in u's data that the site does not use, although it may have a write that the site lacks.
// It returns "" if there is none.
func (u *unit) strandedFile() string {
	isGivenUp := u.store().Record().IsUnmerged && u.awaitedData() == nil
	if !isGivenUp && !u.set.guard.isStray.Load() {
		return ""
	}
	return u.inventory().FirstFile()
}

// hasUnmerged reports whether any files here may hold the only copy of a write.
func (set *Set) hasUnmerged() bool {
	return slices.ContainsFunc(set.managed(), func(u *unit) bool { return u.strandedFile() != "" || len(u.store().Unmerged()) > 0 })
}

const (
	// minSurveyInterval is the least interval between two walks through the data.
	minSurveyInterval = 2 * time.Second
	// surveyRestFactor makes those take at most a two-hundredth of the time.
	surveyRestFactor = 200
)

// surveyData walks through the data of the running services from time to time, until ctx is canceled. That shows whether a
// copy would fit, and which volumes must be there at the next start.
func (set *Set) surveyData(ctx context.Context) {
	for interval := minSurveyInterval; beat.Sleep(ctx, interval); {
		began := time.Now()
		for _, u := range set.managed() {
			var err error
			if !u.isHeld() && u.hasData() {
				err = u.store().CheckHeadroom(u.scope())
			}
			if u.plugin != nil { // a linked program has neither releases nor backups
				u.roomErr.Store(&err)
			}
			u.surveyReplication()
		}
		set.surveyUnusedFiles()
		interval = max(minSurveyInterval, surveyRestFactor*time.Since(began))
	}
}
