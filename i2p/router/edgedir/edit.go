package edgedir

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// An edit marks its lines, so that it can be reverted after the operator has changed others.
const (
	// DisabledMark precedes a line that was in force before the edit.
	DisabledMark = "#onelease# "
	addedMark    = " # set by onelease setup"
)

// Prepare returns text, the content of the edge's i2pd.conf, with the settings of an edge, and the Edge
// with those settings. It keeps all comments, and changes nothing in a text that it has returned.
// freePort is used only if i2pd has no port of its own.
//
// Prepare fails with a Finding if the edge would still be refused. It never removes a setting that
// restricts whom i2pd talks to, such as a proxy, because the operator may depend on that for safety.
func (e *Edge) Prepare(text string, freePort uint16) (string, *Edge, error) {
	if e.With(text).MemoryAdvice() != nil {
		text = lowerOwnLimit(text, e.affordableTunnels())
	}
	prepared := e.With(text)
	for _, f := range prepared.Findings(e.Info.Published) {
		if f.Refused && f.Kind != Floodfill {
			return "", nil, f
		}
	}
	for _, s := range prepared.missingSettings(freePort) {
		if _, fixed := e.arguments[s.key]; fixed {
			return "", nil, fmt.Errorf("an edge needs %s = %s, but i2pd's command line sets --%[1]s: remove that option, on Debian from /etc/default/i2pd, and restart i2pd", s.key, s.value)
		}
		text = set(text, s.key, s.value)
	}
	return text, e.With(text), nil
}

// lowerOwnLimit replaces the limit on transit tunnels if an earlier Prepare has set it.
func lowerOwnLimit(text string, tunnels int) string {
	lines := parseLines(text)
	for i, l := range lines {
		if l.key == "limits.transittunnels" && l.isAdded() {
			lines[i].text = strings.Replace(l.text, l.value, fmt.Sprint(tunnels), 1)
		}
	}
	return join(lines)
}

// isAdded reports whether Prepare has written the line.
func (l line) isAdded() bool {
	return l.key != "" && strings.HasSuffix(strings.TrimSpace(l.text), addedMark)
}

// With returns the Edge with the settings that it would have if text were its i2pd.conf.
func (e *Edge) With(text string) *Edge {
	changed := *e
	changed.setConfig(text)
	return &changed
}

// missingSettings returns the settings that the edge lacks.
func (e *Edge) missingSettings(freePort uint16) (all []line) {
	need := func(missing bool, key, value string) {
		if missing {
			all = append(all, line{key: key, value: value})
		}
	}
	unmetered := e.BandwidthLimit() == 0
	need(e.config.ntcp2Port() == 0, "port", fmt.Sprint(cmp.Or(e.publishedPort(), freePort)))
	need(unmetered && e.config["bandwidth"] != "X", "bandwidth", "X")
	need(unmetered && e.config.isBelow("share", 100), "share", "100")
	need(e.config.isOn("notransit"), "notransit", "false")
	need(e.config.isOn("floodfill"), "floodfill", "false")
	// A limit that is high already is the operator's choice.
	_, hasLimit := e.config["limits.transittunnels"]
	tunnels := e.affordableTunnels()
	need(!hasLimit || e.config.isBelow("limits.transittunnels", min(tunnels/2, 100_000)), "limits.transittunnels", fmt.Sprint(tunnels))
	need(e.limitsOpenFiles(), "limits.openfiles", "0")
	return all
}

// publishedPort returns the port in the edge's RouterInfo, preferably that of NTCP2, or 0.
func (e *Edge) publishedPort() uint16 {
	for _, a := range slices.Concat(e.ntcp2(), e.Info.Addresses) {
		if port := parsePort(a.Options["port"]); port != 0 {
			return port
		}
	}
	return 0
}

// HasPortArgument reports whether i2pd's command line sets its port.
func (e *Edge) HasPortArgument() bool { return e.arguments.ntcp2Port() != 0 }

// set returns text with a new value for key. The new line replaces the one that sets the key, or else
// stands beside the comment that shows its default, or else at the top, where any key is valid.
func set(text, key, value string) string {
	lines := parseLines(text)
	newline := "\n"
	if strings.Contains(text, "\r\n") {
		newline = "\r\n"
	}
	at := slices.IndexFunc(lines, func(l line) bool { return l.key == key })
	if at >= 0 {
		lines[at].text = DisabledMark + lines[at].text
	} else {
		at = slices.IndexFunc(lines, func(l line) bool {
			return parseLine(strings.TrimPrefix(strings.TrimSpace(l.text), "#"), l.section).key == key
		})
	}
	if at >= 0 {
		key = strings.TrimPrefix(key, lines[at].section)
	}
	return join(slices.Insert(lines, max(at, 0), line{text: key + " = " + value + addedMark + newline}))
}

func join(lines []line) string {
	var text strings.Builder
	for _, l := range lines {
		text.WriteString(l.text)
	}
	return text.String()
}

// Revert returns the content of an i2pd.conf without the edits of Prepare. An old line stays disabled
// if the operator has set its key since, because i2pd refuses a key that is set twice.
func Revert(text string) string {
	lines := slices.DeleteFunc(parseLines(text), line.isAdded)
	for i, l := range lines {
		oldText, disabled := strings.CutPrefix(l.text, DisabledMark)
		old := parseLine(oldText, l.section)
		if disabled && !slices.ContainsFunc(lines, func(other line) bool { return other.key == old.key }) {
			lines[i] = old
		}
	}
	return join(lines)
}
