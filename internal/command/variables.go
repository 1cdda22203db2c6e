package command

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The names of the variables.
const (
	StateDirectory   = "STATE_DIRECTORY"
	RuntimeDirectory = "RUNTIME_DIRECTORY"
	Socket           = "SOCKET"
	Files            = "FILES"
	Address          = "ADDRESS"
)

var names = []string{StateDirectory, RuntimeDirectory, Socket, Files, Address}

// DefaultTarget is the proxy's target unless the settings have another.
const DefaultTarget = "unix:${" + Socket + "}"

// IsVariable reports whether Onelease sets a variable for each command.
func IsVariable(name string) bool { return slices.Contains(names, name) }

var (
	// reference matches $${, which stands for ${, or else a variable, or the beginning of a mistyped one.
	reference = regexp.MustCompile(`\$\$\{|\$\{(?:[A-Za-z_]\w*\})?`)
	// bare matches one of the variables as only a shell would read it.
	bare = regexp.MustCompile(`\$\(?(` + strings.Join(names, "|") + `)\b`)
)

const escape = "$${"

// nameIn returns the name in a match of reference, or "".
func nameIn(match string) string { return strings.Trim(match, "${}") }

// CheckText returns an error for a mistyped variable. The text may be a secret, so that has at most a name in capitals.
func CheckText(text string, hasFiles bool) error {
	for _, match := range reference.FindAllString(text, -1) {
		switch name := nameIn(match); {
		case match == escape:
		case name == Files && !hasFiles:
			return errors.New("${FILES} needs the key files")
		case !IsVariable(name):
			return unknownVariable(name)
		}
	}

	isScript := strings.ContainsAny(text, " \n") // a shell reads the exported variables itself
	if match := bare.FindStringSubmatch(text); match != nil && !isScript {
		return fmt.Errorf("%s is not replaced: write ${%s}", match[0], match[1])
	}
	return nil
}

func unknownVariable(name string) error {
	subject := "unknown variable"
	if name != "" && name == strings.ToUpper(name) {
		subject += " ${" + name + "}"
	}
	return fmt.Errorf("%s: want one of ${%s}, or $${ for a plain ${", subject, strings.Join(names, "}, ${"))
}

// Variables has the values of the variables, by their names.
type Variables map[string]string

// Expand replaces the variables that have a value, and $${. It does not expand the values.
func (v Variables) Expand(text string) string {
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		if match == escape {
			return "${"
		}
		if value, ok := v[nameIn(match)]; ok {
			return value
		}
		return match
	})
}

// ExpandAll is like Expand, for each of the texts.
func (v Variables) ExpandAll(texts []string) (expanded []string) {
	for _, text := range texts {
		expanded = append(expanded, v.Expand(text))
	}
	return expanded
}

// Environment returns the variables as NAME=VALUE.
func (v Variables) Environment() (env []string) {
	for _, name := range names {
		if value, ok := v[name]; ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// VariablesFrom returns the variables that lookUp knows, such as os.LookupEnv.
func VariablesFrom(lookUp func(name string) (string, bool)) Variables {
	v := Variables{}
	for _, name := range names {
		if value, ok := lookUp(name); ok {
			v[name] = value
		}
	}
	return v
}
