// Package upgradesteps finds the steps of the changelog's checklist that a process's configuration needs. It only reads
// the process's directory, so the previous release may be running there.
//
//	report := upgradesteps.Find(path, config, time.Local)
//	for _, finding := range report.Findings {
//		fmt.Println(finding.Number, finding.Title, finding.Subjects)
//	}
//
// This package is unsupported: any release may change, move or delete it.
package upgradesteps

// Previous is the release from which the checklist upgrades.
const Previous = "0.12"

// A Step is a heading of the checklist.
type Step struct {
	Number int    `json:"step"`
	Title  string `json:"title"`
}

// A rule decides whether a process needs a Step.
type rule struct {
	Step
	// subjects returns what needs the step, or nothing.
	subjects func(*process) []string
}

// rules has each step that the changelog marks with "if named", in its order.
var rules = []rule{
	{Step{3, "Keep 127.0.0.1 for a server that needs it"}, services(service.getsUniqueLocal)},
	{Step{4, "List the host names that a server relies on"}, services(service.lacksNames)},
	{Step{5, "Set `file-dates` for WebDAV and S3"}, services(service.encryptsTags)},
	{Step{7, "Say which of a plugin's files are not data"}, services(service.getsManagedData)},
	{Step{8, "Give a plugin its time zone"}, services(service.losesZone)},
	{Step{9, "Remove `max-format`"}, func(p *process) []string { return p.maxFormat }},
	{Step{10, "Give a router an edge, or set `allow-direct`"}, func(p *process) []string { return p.directRouters }},
	{Step{11, "Add `private` to a site whose key file is read-only"}, func(p *process) []string { return p.unmarkedKeys }},
	{Step{12, "Move a site's key out of a service's table"}, func(p *process) []string { return p.misplacedKeys }},
	{Step{13, "Name each plugin by its `path`"}, func(p *process) []string { return p.catalogPlugins }},
	{Step{14, "Let each plugin be confined, and say whether it needs the network"}, (*process).confinedPlugins},
	{Step{18, "Keep a deployed plugin's network"}, services(service.keepsNetwork)},
	{Step{19, "Export a private site's keys again"}, func(p *process) []string { return p.privateSites }},
	{Step{20, "Let downloads continue behind nginx or Apache"}, services(service.passesDownloads)},
	{Step{21, "Restart a plugin without files at a quiet time"}, services(service.pausesWithoutFiles)},
	{Step{22, "Replace the link `data.next`"}, services(service.hasDataLink)},
	{Step{23, "Raise the number of leases"}, func(p *process) []string { return p.fixedLeases }},
	{Step{25, "Give the token to scripts that read the status"}, (*process).openAdmin},
	{Step{29, "Rebuild your plugins and programs"}, services(service.isPlugin)},
}

// A Finding is a Step that a process needs.
type Finding struct {
	Step
	// Subjects name the sites, services or keys that need it.
	Subjects []string `json:"subjects"`
}

// A Report is the result of Find.
type Report struct {
	// Findings are in the order of the checklist.
	Findings []Finding
	// Err says why Findings may be incomplete.
	Err error
}
