package upprocess

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/machine/backendprocess"
)

// This file lets the plugins of all machines save what they have only in their memory, before a backup looks for data.

// flush calls serviceset.Set.Flush for each site, and describes the failures.
func (p *Process) flush(ctx context.Context) (failures []string) {
	for _, s := range p.Sites() {
		if err := s.set.Flush(ctx); err != nil {
			failures = append(failures, "site "+s.Name()+": "+err.Error())
		}
	}
	return failures
}

// flushAll is like flush, for one machine after another, so that a site without data keeps serving.
func (p *Process) flushAll(ctx context.Context) []string {
	failures := p.flush(ctx)
	if p.machine == nil {
		return failures
	}

	members, _ := p.machine.Store().Members() // the survey reports a failure
	for _, member := range members {
		if member.ID == p.Machine() {
			continue
		}
		for _, failure := range p.flushPeer(ctx, member.ID) {
			failures = append(failures, "machine "+member.ID+": "+plaintext.Line(failure))
		}
	}
	return failures
}

// flushPeer ignores a machine that does not respond, which the survey reports.
func (p *Process) flushPeer(ctx context.Context, machine string) (failures []string) {
	ctx, cancel := p.whileResponding(ctx, machine)
	defer cancel()

	response, err := p.callPeer(ctx, machine, http.MethodPost, "/flush")
	if err != nil {
		return nil
	}
	defer response.Body.Close()

	if err := json.NewDecoder(io.LimitReader(response.Body, maxInventory)).Decode(&failures); err != nil {
		return []string{err.Error()}
	}
	return failures
}

// Flush restarts the plugins that may have data only in their memory, on all machines of the process with that control
// socket. It describes those that could not save.
func Flush(ctx context.Context, control string) (failures []string) {
	_ = backendprocess.Command(ctx, control, http.MethodPost, "/flush", &failures) // AskSurvey then fails too
	return failures
}
