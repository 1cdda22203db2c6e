package ledger

import (
	"errors"
	"reflect"
	"testing"
	"time"
)

func TestDeployment(t *testing.T) {
	want := Deployment{Seq: 5, Record: []byte("record")}
	s, _, err := New().Apply(1, PutDeployment(want))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.Apply(2, PutDeployment(Deployment{Seq: 5})); !errors.Is(err, ErrStale) {
		t.Errorf("a second writer got %v, want ErrStale", err)
	}

	decoded, err := FromPB(s.ToPB())
	if err != nil || !reflect.DeepEqual(decoded.Deployment, want) {
		t.Errorf("snapshot = %+v, %v; want %+v", decoded, err, want)
	}
	if got := New().Restored(s, time.Now()).Deployment; !reflect.DeepEqual(got, want) {
		t.Errorf("deployment after a restore = %+v, want %+v", got, want)
	}
}
