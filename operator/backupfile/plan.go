package backupfile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/upprocess"
)

// This file decides which data a Draft fetches, and what it lacks.

// A plugin is a service whose data is to be fetched.
type plugin struct {
	site, service string // site is as in SiteData
	source        backendprocess.DataSource
}

// A storedSite is a Destination in the backup's state.
type storedSite struct {
	name string // as upprocess.SiteConfig.Called returns it
	hash i2p.Hash
}

func (f *File) sites() []storedSite {
	first, _, _ := i2p.ParseDestination(f.Backup.Origin.GetDestination()) // the oldest backups lack it
	sites := []storedSite{{called(f.Backup.Origin.GetFirstSite()), first.Hash()}}
	for _, hash := range f.Backup.State.Added() {
		sites = append(sites, storedSite{f.Backup.State.Destination(hash).Name, hash})
	}
	return sites
}

func called(site string) string { return cmp.Or(site, upprocess.MainSite) }

func (d *Draft) planSites(survey upprocess.Survey) (err error) {
	var defined []upprocess.SiteConfig
	if d.Manifest != nil {
		defined, err = upprocess.OutlineSites(d.Manifest)
		if err != nil {
			return err
		}
		d.noteLocalParts()
	}

	plugins := upprocess.ManagedPlugins(defined)
	for _, site := range d.sites() {
		name, hasFiles, isServed := findSite(survey, site.name)
		at := slices.IndexFunc(defined, func(s upprocess.SiteConfig) bool { return s.Called() == site.name })
		switch {
		case at >= 0:
			name = defined[at].Name
			d.noteUnmanaged(defined[at])
		case hasFiles:
			d.Gaps = append(d.Gaps, describe(name, "", "the backup lacks its files and programs: deploy the site with onelease apply; while nothing is deployed, this machine's --config file does too"))
		case isServed:
			d.Omitted = append(d.Omitted, "the settings of site "+site.name+", which is not in the definition")
		}

		holder, err := survey.Holder(site.name, d.Backup.State.Destination(site.hash).Choice, len(plugins[name]) > 0)
		if err != nil {
			d.addGap(name, "", err.Error())
		}
		switch {
		case holder != nil:
			d.planData(holder, site.name)
		case err != nil:
			d.dataOf(name).Lacking = plugins[name]
		}
		if at >= 0 {
			d.checkPrograms(survey, holder, site.name)
		}
	}
	return nil
}

// findSite returns a site's name as in SiteData, and what any machine reports of it.
func findSite(survey upprocess.Survey, site string) (name string, hasFiles, isServed bool) {
	if site != upprocess.MainSite {
		name = site
	}
	for _, machine := range survey {
		if stock, serves := machine.Site(site); serves {
			name = stock.Name
			hasFiles = hasFiles || stock.HasFiles
			isServed = true
		}
	}
	return name, hasFiles, isServed
}

func (d *Draft) planData(holder *upprocess.Inventory, site string) {
	stock, _ := holder.Site(site)
	for _, s := range stock.Services {
		for _, path := range s.Named {
			d.addNamedGap(stock.Name, s.Service, path)
		}
		if s.HasState {
			source := backendprocess.DataSource{Control: d.control, Machine: holder.Machine, Service: site + "/" + s.Service}
			d.plugins = append(d.plugins, plugin{stock.Name, s.Service, source})
		}
	}
}

// checkPrograms adds a gap for each program that the backup lacks, although it runs on this machine, or belongs to the
// holder's data. holder may be nil.
func (d *Draft) checkPrograms(survey upprocess.Survey, holder *upprocess.Inventory, site string) {
	own := &survey[0]
	stock, _ := own.Site(site)
	commands := stock.Commands
	d.addProgramGaps(site, stock.Running, commands, "this machine", true)
	if holder == nil || holder == own {
		return
	}

	stock, _ = holder.Site(site)
	programs := map[string]string{}
	for _, s := range stock.Services {
		programs[s.Service] = s.Program
	}
	d.addProgramGaps(site, programs, commands, holder.Machine, false)
}

// addProgramGaps is given the checksums of a machine's programs, and of the commands that the backup has, by service.
func (d *Draft) addProgramGaps(site string, programs, commands map[string]string, machine string, isOwn bool) {
	remedy := "after a rollback, put the old one back, and repeat the backup"
	switch {
	case d.isDeployed:
		remedy = "deploy a version that starts, or run onelease apply --rollback, and repeat the backup"
	case !isOwn:
		remedy = "run the command there"
	}

	for _, service := range slices.Sorted(maps.Keys(programs)) {
		isLacking := d.lacksProgram(site, service, programs[service])
		if stored, isCommand := commands[service]; isCommand {
			isLacking = stored != programs[service]
		}
		if isLacking {
			text := "the backup lacks the program that " + machine + " runs, so a restore starts another version: " + remedy
			d.Gaps = append(d.Gaps, describe(site, service, text))
		}
	}
}

// lacksProgram reports whether a restore would start another program than the one with a checksum. A program that the
// definition keeps local does not count, since the backup names that as omitted.
func (d *Draft) lacksProgram(site, service, sum string) bool {
	prefix := "site " + site + ": service " + service + ": "
	if _, isStored := d.Manifest.Part(prefix + "plugin"); isStored || sum == "" {
		return false
	}
	part, _ := d.Manifest.Part(prefix + "path")
	return part.Kind != revision.Local && !strings.EqualFold(part.Digest.String(), sum)
}

func (d *Draft) noteLocalParts() {
	for _, p := range d.Manifest.Parts {
		if p.Kind == revision.Local && !strings.HasSuffix(p.Key, ": keys") {
			d.Omitted = append(d.Omitted, p.Source+", which the definition keeps local")
		}
	}
}

func (d *Draft) noteUnmanaged(site upprocess.SiteConfig) {
	for _, s := range site.Services {
		switch {
		case s.UnmanagedData:
			d.Omitted = append(d.Omitted, "the files of service "+site.Called()+"/"+s.Called()+", which has unmanaged-data")
		case len(s.Command) > 0 && s.CopiedProgram() == "":
			d.Omitted = append(d.Omitted, "the installed program "+s.Command[0]+" of service "+site.Called()+"/"+s.Called())
		case s.Builtin == "proxy" || s.Builtin == "sam":
			d.Omitted = append(d.Omitted, "the program behind service "+site.Called()+"/"+s.Called()+", and its data")
		}
	}
}

// dataOf returns a site's entry in Data, which is valid until the next call.
func (d *Draft) dataOf(site string) *SiteData {
	at := slices.IndexFunc(d.Data, func(s SiteData) bool { return s.Name == site })
	if at < 0 {
		at = len(d.Data)
		d.Data = append(d.Data, SiteData{Name: site})
	}
	return &d.Data[at]
}

// addNamedGap records that a site lacks the data at a path in a service's settings.
func (d *Draft) addNamedGap(site, service, path string) {
	d.Gaps = append(d.Gaps, describe(site, service, plugindata.NamedGap(path)))
	data := d.dataOf(site)
	data.HasGap = true
	if data.Named == nil {
		data.Named = map[string][]string{}
	}
	data.Named[service] = append(data.Named[service], path)
}

// addGap records that a site lacks other data. The service may be empty.
func (d *Draft) addGap(site, service, text string) {
	gap := describe(site, service, text)
	if slices.Contains(d.Gaps, gap) { // an archive reports its named paths again
		return
	}

	d.Gaps = append(d.Gaps, gap)
	data := d.dataOf(site)
	data.HasGap = true
	if service != "" && !slices.Contains(data.Lacking, service) {
		data.Lacking = append(data.Lacking, service)
	}
}

func describe(site, service, text string) string {
	if service != "" {
		text = "service " + service + ": " + text
	}
	return "site " + called(site) + ": " + text
}
