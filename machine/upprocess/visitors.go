package upprocess

import "github.com/onelease/onelease/machine/backendprocess"

// visitors lists and blocks the visitors of this process's sites.
func (p *Process) visitors(r backendprocess.VisitorRequest) (all []backendprocess.SiteVisitors, err error) {
	sites := p.Sites()
	if r.Site != "" {
		s, err := p.site(r.Site)
		if err != nil {
			return nil, err
		}
		sites = []*Site{s}
	}
	var names []string
	for _, s := range sites {
		names = append(names, s.Name())
	}
	if err := r.CheckSites(names); err != nil {
		return nil, err
	}
	for _, s := range sites {
		var running backendprocess.VisitorSite = s.node
		if s.member != nil {
			running = s.member
		}
		list, err := r.Apply(s.Name(), running)
		if err != nil {
			return nil, s.wrap(err)
		}
		all = append(all, list)
	}
	return all, nil
}
