package host

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

// newChosenRig returns a rig whose Host has a permit for a minute.
func newChosenRig(t *testing.T) (*streamRig, *fence.Fence) {
	f := fence.New()
	r := newStreamRig(t, 1, func(c *Config) { c.Fence = f })
	r.host.SetServeDeadline(time.Now().Add(time.Minute))
	f.MarkKnown()
	return r, f
}

func TestFenceHasNoWayRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newChosenRig(t)
		defer r.stop()
		echo(t, r.rig)
		remote, packets := r.net.NewRemote(0, false), r.listen(backend.Raw, 7)
		conn := r.dial(remote, 80)
		io.WriteString(conn, "x")
		if _, err := io.ReadAll(conn); !errors.Is(err, streaming.ErrReset) {
			t.Errorf("stream at the end of the permit: %v, want a reset", err)
		}

		began := time.Now()
		for name, to := range map[string]i2p.Destination{"itself": r.keys.Destination, "a peer": remote.Destination} {
			_, dialErr := r.host.DialContext(t.Context(), "", to.Base32()+":80")
			_, sendErr := packets.WriteTo([]byte("x"), i2p.NewAddr(to, 7))
			_, lookupErr := r.host.Lookup(t.Context(), to.Base32())
			for action, err := range map[string]error{"dial": dialErr, "send to": sendErr, "look up": lookupErr} {
				if !errors.Is(err, fence.ErrNotChosen) {
					t.Errorf("%s %s: %v, want %q", action, name, err, fence.ErrNotChosen)
				}
			}
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the refusals took %v, want no time", took)
		}

		r.host.receive(nil, sam.Packet{Protocol: uint8(backend.Raw), ToPort: 7, Data: []byte("x")})
		packets.SetReadDeadline(time.Now().Add(time.Second))
		if _, _, err := packets.ReadFrom(make([]byte, 9)); err == nil {
			t.Error("a datagram was received without a permit")
		}
	})
}

func TestServiceWaitsForTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fence.New()
		r := newStreamRig(t, 1, func(c *Config) { c.Fence = f })
		defer r.stop()
		if r.host.Duty().Chosen {
			t.Error("a Host that has reached no leader is chosen")
		}
		time.AfterFunc(time.Minute, func() {
			r.host.SetServeDeadline(time.Time{})
			f.MarkKnown()
		})

		var first backend.Duty
		serve(t.Context(), r.host, backend.ServiceFunc(func(_ context.Context, node backend.Node) error {
			first = backend.DutyOf(node)
			return nil
		}))
		if want := (backend.Duty{Chosen: true}); first != want {
			t.Errorf("first Duty of a site that all machines serve = %+v, want %+v", first, want)
		}
	})
}

func TestHandlerDelaysAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, f := newChosenRig(t)
		defer r.stop()
		service := backend.HTTP(80, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			time.Sleep(3 * time.Second)
		}))
		go service.Serve(t.Context(), r.host)
		synctest.Wait()
		io.WriteString(r.dial(r.net.NewRemote(0, false), 80), "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		time.Sleep(time.Second)

		recalled := time.Now()
		r.host.SetServeDeadline(recalled)
		f.Work.Wait(t.Context())
		if got := time.Since(recalled).Round(time.Second); got != 3*time.Second {
			t.Errorf("the work ended %v after the recall, want the handler's 3s", got)
		}
	})
}
