package doctor

import "github.com/onelease/onelease/i2p/router/redact"

// A State is the outcome of a check.
type State string

// The states.
const (
	OK State = "ok"
	// Warn means that the setup works, but should be fixed before it fails.
	Warn State = "warn"
	// Fail means that the setup does not work, or is not safe.
	Fail State = "fail"
	// Unknown means that the check was skipped or is impossible. Result.Found gives the reason.
	Unknown State = "unknown"
)

// A Result is the result of one check of one subject.
type Result struct {
	// Check is the Name of the Check. On is its subject, such as a router's name or a file.
	Check string `json:"check"`
	On    string `json:"on,omitempty"`
	State State  `json:"state"`
	// Fault is the ID of the Fault if State is Warn or Fail.
	Fault string `json:"fault,omitempty"`
	// Found describes the finding, and Cure suggests a fix.
	Found string `json:"found"`
	Cure  string `json:"cure,omitempty"`
}

// A Report holds a Result for each subject that was checked, in the order of Table. It has no public
// IP address.
type Report struct {
	Results []Result `json:"checks"`
	// Failed, Warned and Unknown count the results with each State other than OK.
	Failed  int `json:"failed"`
	Warned  int `json:"warned"`
	Unknown int `json:"unknown"`
}

func (r *Report) add(results []Result) {
	for _, result := range results {
		result.On = redact.Text(result.On)
		result.Found = redact.Text(result.Found)
		r.Results = append(r.Results, result)
		switch result.State {
		case Fail:
			r.Failed++
		case Warn:
			r.Warned++
		case Unknown:
			r.Unknown++
		}
	}
}

// passed, unknown and faultResult each return a slice with a single Result, since check functions
// return slices.
func passed(check, target, found string) []Result {
	return []Result{{Check: check, On: target, State: OK, Found: found}}
}

func unknown(check, target, reason string) []Result {
	return []Result{{Check: check, On: target, State: Unknown, Found: reason}}
}

// faultResult returns the Result for a fault of Table.
func faultResult(fault, target, found string) []Result {
	for _, c := range Table {
		for _, f := range c.Faults {
			if f.ID == fault {
				return []Result{{c.Name, target, f.State, f.ID, found, f.Cure}}
			}
		}
	}
	panic("doctor: no fault " + fault + " in the table")
}
