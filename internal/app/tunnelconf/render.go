package tunnelconf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/upd"
	"github.com/onelease/onelease/internal/lib/tomlconf"
)

// A document is human-editable TOML, in a fixed order and with comments.
type document struct{ strings.Builder }

func (d *document) comment(text string) { d.WriteString("# " + printable(text) + "\n") }
func (d *document) table(name string)   { d.WriteString("\n[[" + name + "]]\n") }

// set writes a key with its value. It omits zero values.
func (d *document) set(key string, value any) {
	switch v := value.(type) {
	case string:
		if v != "" {
			fmt.Fprintf(d, "%s = %s\n", key, quote(v))
		}
	case []string:
		if len(v) > 0 {
			d.WriteString(key + " = [\n")
			for _, item := range v {
				d.WriteString("  " + quote(item) + ",\n")
			}
			d.WriteString("]\n")
		}
	default:
		if v != 0 && v != false {
			fmt.Fprintf(d, "%s = %v\n", key, v)
		}
	}
}

func quote(text string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(printable(text)) + `"`
}

func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// render writes the configuration, and checks it as "onelease up" would.
func (c *converter) render() (*Result, error) {
	if len(c.Routers)+len(c.OwnRouters) == 0 {
		if c.Routers = []upd.Router{c.router}; c.router.Name == "i2pd" {
			c.notes = append(c.notes, "i2pd needs enabled = true in the [i2cp] section of i2pd.conf")
		}
	}
	if slices.ContainsFunc(c.OwnRouters, func(r upd.OwnRouter) bool { return r.Access == "" }) {
		c.notes = append(c.notes, "an embedded router joins the public I2P network; for a private one, run onelease up with --network FILE")
	}
	c.notes = append(c.notes, "stop the imported tunnels in the old router before you start onelease up: two publishers of one address disturb each other")
	var d document
	d.comment("Made by onelease config import. Run it with: onelease up --config FILE")
	for _, note := range c.notes {
		d.comment("Note: " + note)
	}
	d.WriteString("\n")
	d.set("dir", c.Dir)
	for _, r := range c.Routers {
		d.table("router")
		d.set("name", r.Name)
		d.set("address", r.Address)
		d.set("roles", r.Roles)
		d.set("dont-publish", r.DontPublish)
	}
	for _, r := range c.OwnRouters {
		d.table("own-router")
		d.set("name", r.Name)
		d.set("access", r.Access)
	}
	for _, s := range c.sites {
		d.site(s)
	}
	config := upd.Default()
	err := tomlconf.Decode([]byte(d.String()), &config)
	if err == nil {
		err = config.Check()
	}
	if err != nil {
		return nil, fmt.Errorf("the result would be invalid: %w", err)
	}
	return &Result{d.String(), c.notes}, nil
}

func (d *document) site(s *site) {
	d.table("site")
	if s.source.keys != nil {
		d.comment(s.source.keys.Destination.Base32())
	}
	d.set("name", s.name)
	d.set("keys", s.keysPath)
	d.side("inbound", s.tunnels.Inbound)
	d.side("outbound", s.tunnels.Outbound)
	d.set("max-streams", s.maxStreams)
	for _, service := range s.services {
		d.table("site.service")
		d.set("name", service.name)
		d.set("builtin", "proxy")
		d.WriteString("[site.service.settings]\n")
		d.set("target", service.scheme+"://"+service.address)
		d.set("port", service.port)
		d.set("default-port", service.defaultPort)
		d.set("max-per-remote", -1) // neither router limits one visitor's concurrent streams
		for _, setting := range service.settings {
			d.set(setting.key, setting.value)
		}
	}
}

func (d *document) side(direction string, side i2p.TunnelSide) {
	d.set(direction+"-length", cmp.Or(side.Length, -1))
	d.set(direction+"-variance", side.Variance)
	d.set(direction+"-quantity", side.Quantity)
}
