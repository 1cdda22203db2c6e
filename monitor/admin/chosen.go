package admin

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
)

// SetChosen records whether this node may serve the site, as in backend.Duty.
func (s *Snapshot) SetChosen(chosen bool) {
	s.chosen = map[string]bool{"": chosen}
	MeasureIf(s, "onelease_backend_chosen", chosen)
}

// joinChosen adds the choice of a site's Snapshot under the site's name.
func (s *Snapshot) joinChosen(name string, part *Snapshot) {
	if chosen, known := part.chosen[""]; known {
		if s.chosen == nil {
			s.chosen = map[string]bool{}
		}
		s.chosen[name] = chosen
	}
}

// serveChosen answers 200 while this node is the chosen one, and 503 otherwise. The parameter "site"
// names a [[site]].
func (o *Watcher) serveChosen(w http.ResponseWriter, r *http.Request) {
	s, err := o.snapshot(r.Context())
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error()+"\n")
		return
	}
	switch chosen, known := s.chosen[r.FormValue("site")]; {
	case !known:
		writeText(w, http.StatusNotFound, fmt.Sprintf("no such site: want ?site= with one of %q\n", slices.Sorted(maps.Keys(s.chosen))))
	case chosen:
		writeText(w, http.StatusOK, "chosen\n")
	default:
		writeText(w, http.StatusServiceUnavailable, "not chosen\n")
	}
}
