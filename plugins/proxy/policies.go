package proxy

import (
	"regexp"
	"slices"
	"strings"
)

// droppedDirectives are the Content-Security-Policy directives that are removed. They make a
// browser use HTTPS, or send reports to an endpoint that is defined in a removed header.
var droppedDirectives = setOf("upgrade-insecure-requests", "block-all-mixed-content", "report-to")

// rewritePolicy rewrites a Content-Security-Policy header, so that the sources that the site could load
// over HTTPS can be loaded over HTTP.
func (v *visit) rewritePolicy(value string) string {
	var policies []string
	for policy := range strings.SplitSeq(value, ",") {
		var directives []string
		for directive := range strings.SplitSeq(policy, ";") {
			words := strings.Fields(directive)
			if len(words) == 0 || droppedDirectives[strings.ToLower(words[0])] {
				continue
			}
			rewritten := []string{words[0]}
			for _, word := range words[1:] {
				rewritten = append(rewritten, v.policySources(strings.ToLower(words[0]), word)...)
			}
			directives = append(directives, joinDistinct(rewritten))
		}
		if len(directives) > 0 {
			policies = append(policies, strings.Join(directives, "; "))
		}
	}
	return strings.Join(policies, ", ")
}

// policySources returns what replaces one word of a directive.
func (v *visit) policySources(directive, word string) []string {
	hasSources := strings.Contains(directive, "-src") || directive == "frame-ancestors" || directive == "form-action" || directive == "base-uri"
	switch lower := strings.ToLower(word); {
	case !hasSources:
		return []string{v.rewriteURLs(word)}
	case lower == "https:", lower == "wss:", lower == "https://*":
		return []string{"'self'"}
	case word == "*", strings.HasPrefix(word, "'"), strings.HasSuffix(word, ":"):
		return []string{word}
	}

	source := word
	if !strings.Contains(word, "//") {
		source = "//" + word // a host without a scheme
	}
	sources, needsSelf := v.underEachName(source)
	if source != word {
		for i := range sources {
			sources[i] = strings.TrimPrefix(sources[i], "//")
		}
	}
	if needsSelf {
		sources = append(sources, "'self'")
	}
	return sources
}

// underEachName rewrites a policy's source for each known host at which the browser may be. needsSelf means
// that it may be at others too. That is never reported for a source with a path, since the policy's
// word for the page's own origin would allow more.
func (v *visit) underEachName(source string) (sources []string, needsSelf bool) {
	authority, path := cutOrigin(source)
	if authority == "" || !v.hidesName || !v.shouldReplace(authority) {
		return []string{v.rewriteURLs(source)}, false
	}
	hosts := v.browserHosts()
	if name, _ := splitHost(authority); v.isOwnName(name) {
		hosts = slices.Insert(hosts, 0, v.withPort(name))
	}
	for _, host := range hosts {
		sources = append(sources, v.replaceHosts(source, func(string) string { return host }))
	}
	return sources, len(v.Names) == 0 && (path == "" || path == "/")
}

// allowList matches the origins of one feature in a Permissions-Policy header.
var allowList = regexp.MustCompile(`\([^)]*\)|"[^"]*"`)

// rewritePermissions rewrites a Permissions-Policy header.
func (v *visit) rewritePermissions(value string) string {
	var b strings.Builder
	between := allowList.Split(value, -1)
	for i, list := range allowList.FindAllString(value, -1) {
		var words []string
		for word := range strings.FieldsSeq(strings.Trim(list, "()")) {
			words = append(words, v.allowedOrigins(word)...)
		}
		b.WriteString(v.rewriteURLs(between[i]) + "(" + joinDistinct(words) + ")")
	}
	return b.String() + v.rewriteURLs(between[len(between)-1])
}

// allowedOrigins returns what replaces one word of an allowList.
func (v *visit) allowedOrigins(word string) (words []string) {
	if !strings.HasPrefix(word, `"`) {
		return []string{v.rewriteURLs(word)}
	}
	origins, needsSelf := v.underEachName(strings.Trim(word, `"`))
	for _, origin := range origins {
		words = append(words, `"`+origin+`"`)
	}
	if needsSelf {
		words = append(words, "self")
	}
	return words
}

// joinDistinct joins words with spaces, and omits repetitions.
func joinDistinct(words []string) string {
	seen := map[string]bool{}
	return strings.Join(slices.DeleteFunc(words, func(word string) bool {
		isRepeated := seen[word]
		seen[word] = true
		return isRepeated
	}), " ")
}
