package tomlconf

import "testing"

func TestErrorsInInlineTables(t *testing.T) {
	const wantsTable = `service.settings: want a table: { name = "value" }`
	for text, want := range map[string]string{
		"[[service]]\nsettings = ['A=b']":                        "line 2: " + wantsTable,
		"service = [{ name = 'é', settings = ['A=b', 'C=d'] }]":  "line 1: " + wantsTable,
		"service = [\n{ name = 'a' },\n{ settings = 'A=b' },\n]": "line 3: " + wantsTable,
		"service = [{ settings = { a = 1 }, name = 1 }]":         "line 1: service.name: want a string in quotes",
		"service = [{ naem = 'a' }]":                             `line 1: unknown key "service.naem": did you mean "name"?`,
		"service = [{ name = 'a' }, 3]":                          "line 1: want tables that begin with [[service]]",
		"service = [{ name = 'a' }]\nweight = 'x'":               "line 2: weight: want a whole number without quotes",
	} {
		if err := Decode([]byte(text), &document{}); err == nil || err.Error() != want {
			t.Errorf("Decode(%q) error = %v, want %s", text, err, want)
		}
	}
}
