package tunnelconf

import (
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
)

// An Offer is what i2pd's tunnels serve at one Destination, and to whom, in Onelease's terms.
type Offer struct {
	// Name is derived from that of the first server tunnel.
	Name     string
	Keys     *i2p.Keys
	Privacy  privacy.Settings
	Services []serviceset.Service
}

// A File is the path and content of one of i2pd's tunnel files.
type File struct{ Path, Text string }

// Offers describes the server tunnels that have a key file. Unlike Convert, it ignores options that
// cannot be converted.
func Offers(dataDir string, files []File) (all []Offer, err error) {
	o := Options{DataDir: dataDir}
	c := &converter{Options: o, findKeys: o.findKeys, clients: map[string]*section{}}
	for _, file := range files {
		sections, err := parse(file.Path, []byte(file.Text))
		if err != nil {
			return nil, err
		}
		for _, s := range sections {
			tunnel{c, s}.convertI2pd()
		}
	}

	for _, s := range c.sites {
		if s.source.keys == nil {
			continue
		}
		var d document
		d.site(s)
		var config upprocess.Config
		if err := tomlconf.Decode([]byte(d.String()), &config); err != nil {
			return nil, err
		}
		all = append(all, Offer{s.name, s.source.keys, s.privacy, config.Sites[0].Services})
	}
	return all, nil
}
