package servers

import (
	"fmt"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// step matches a file that the page says to save or to extend, or else a command.
var step = regexp.MustCompile("(?ms)(Save this as|Append this to) `([^`]+)`:\n\n```\\w+\n(.*?)^```|^    (\\S[^\n]*)")

// follow carries out a section of the page, and returns the output of its last command. That runs on a terminal if there
// are answers, each as PROMPT=TEXT.
func (m *machine) follow(heading string, answers ...string) (output string) {
	_, section, _ := strings.Cut(string(testkit.Must(os.ReadFile("../../docs/servers.md"))), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	steps := step.FindAllStringSubmatch(section, -1)

	for n, s := range steps {
		verb, file, content, command := s[1], s[2], s[3], s[4]
		switch {
		case verb == "Save this as":
			m.run(fmt.Sprintf("mkdir -p %s; cat >%s", path.Dir(file), file), strings.NewReader(content))
		case verb != "":
			m.run("cat >>"+file, strings.NewReader(content))
		case n == len(steps)-1 && len(answers) > 0:
			output = m.converse(command, answers)
		default:
			output = m.run(command, nil)
		}
	}
	return output
}

// find returns the first group of a pattern.
func find(t *testing.T, pattern, text string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("no match for %s in:\n%.3000s", pattern, text)
	}
	return match[1]
}

func TestManual(t *testing.T) {
	switches.SkipUnlessLong(t)
	switches.SkipUnlessConfines(t)
	onelease := programs.Build(t, "cmd/onelease")

	for name, check := range map[string]func(*testing.T, *machine){"Gitea": checkGitea, "Django": checkDjango, "PHP": checkPHP} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(t, newMachine(t, onelease))
		})
	}
}

func checkGitea(t *testing.T, m *machine) {
	output := m.follow("Gitea")
	password := find(t, `password is '(.*)'`, output)
	if page := m.get("/"); strings.Contains(page, "Version:") || strings.Contains(page, "Template:") {
		t.Error("the footer has the version or the rendering time")
	}

	account := testkit.Must(url.Parse(m.site))
	account.User = url.UserPassword("admin", password)
	creation := testkit.Must(m.browser.Post(account.String()+"/api/v1/user/repos", "application/json", strings.NewReader(`{"name":"notes"}`)))
	find(t, `"clone_url":"(`+m.site+`)/admin/notes.git"`, bodyOf(creation))

	push := func(message string) {
		const script = `git init -q -b main notes; cd notes; echo %[1]s >>file; git add file
			git -c user.name=admin -c user.email=admin@example.i2p commit -qm %[1]s
			git -c http.proxy=%s push -q '%s/admin/notes.git' main`
		m.run(fmt.Sprintf(script, message, m.proxy, account), nil)
	}
	push("first")
	m.release("git")
	push("second")
	find(t, `(first\nsecond)`, m.get("/admin/notes/raw/branch/main/file"))
}

func checkDjango(t *testing.T, m *machine) {
	const password = "correct-horse-battery"
	screen := m.follow("Django", "Username=admin", "Email address=admin@example.i2p", "Password: ="+password, "(again): ="+password)
	if strings.Contains(screen, password) {
		t.Errorf("the terminal shows the password:\n%s", screen)
	}

	m.release("django")
	login := m.get("/admin/login/")
	m.get(find(t, `href="(/static/[^"]+)"`, login))
	form := url.Values{
		"csrfmiddlewaretoken": {find(t, `name="csrfmiddlewaretoken" value="(\w+)"`, login)},
		"username":            {"admin"},
		"password":            {password},
		"next":                {"/admin/"},
	}
	find(t, `(Site administration)`, m.post("/admin/login/", form))
}

func checkPHP(t *testing.T, m *machine) {
	m.follow("A PHP application")
	findPHP := func() []string { return strings.Fields(m.run(`pgrep -u "$(id -u)" php-fpm`, nil)) }
	before := findPHP()
	m.release("php")
	if after := findPHP(); slices.ContainsFunc(after, func(pid string) bool { return slices.Contains(before, pid) }) {
		t.Errorf("processes of php-fpm after a release = %v, want none of %v", after, before)
	}

	m.get("/")
	find(t, `(do=admin)`, m.post("/doku.php", url.Values{"do": {"login"}, "u": {"admin"}, "p": {"change-me"}}))
	token := find(t, `name="sectok" value="(\w+)"`, m.get("/doku.php?id=start&do=edit"))
	m.post("/doku.php", url.Values{"id": {"start"}, "do": {"save"}, "sectok": {token}, "wikitext": {"Saved through I2P"}})

	m.run("kill -KILL "+strings.Join(findPHP(), " "), nil)
	find(t, `(Saved through I2P)`, m.get("/doku.php?id=start"))
	if page := m.get("/doku.php?do=check"); strings.Contains(page, m.home) {
		t.Error("?do=check shows a path")
	}
}
