package release

import "testing"

func TestCheckPeer(t *testing.T) {
	for version, wantRefused := range map[string]bool{
		"devel":                              true, // release 0.4 had no number
		"v0.0.0-20260101000000-98301160abcd": true,
		"0~git20260101000000.98301160ab":     true,
		"0.5+ef0f0c9a":                       true,
		"0.9+a4e3508f":                       true,
		"0.11+git20270101000000.694795ae12":  true,
		"0.13+":                              false,
		"0.12+git20270105000000.3df6180b12":  true,
		"0.13+git20270109000000.88b7134112":  false,
		"0.100":                              false,
		"1.0":                                false,
		"20270105":                           false,
	} {
		if err := CheckPeer("east", version); (err != nil) != wantRefused {
			t.Errorf("CheckPeer of %s = %v, want refused = %t", version, err, wantRefused)
		}
	}
}

func TestPackagersVersionIsAccepted(t *testing.T) {
	defer func(b Build) { Current = b }(Current)
	Current.Version = "0.0.1"
	if err := CheckPeer("east", Current.String()); err != nil {
		t.Errorf("CheckPeer of this program's version = %v, want nil", err)
	}
}
