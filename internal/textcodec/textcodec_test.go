package textcodec

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/prototest"
)

func decode(encoded []byte, m proto.Message) error {
	return Codec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, m)
}

// TestReceivesInvalidText is about senders whose protobuf library does not check strings.
func TestReceivesInvalidText(t *testing.T) {
	for _, m := range []proto.Message{new(pluginpb.FromPlugin), new(pluginpb.Description)} {
		for _, field := range prototest.Strings(m.ProtoReflect().Descriptor()) {
			valid := testkit.Must(proto.Marshal(field.Message("caf~")))
			err := decode(bytes.ReplaceAll(valid, []byte("~"), []byte("\xe9")), m)
			if want := field.Message("caf\uFFFD"); err != nil || !proto.Equal(m, want) {
				t.Errorf("%s = %v, %v; want %v", field.Name(), m, err, want)
			}
		}
	}
}

func TestLeavesBytesAlone(t *testing.T) {
	start := &pluginpb.Start{Name: "web", Destination: bytes.Repeat([]byte{0xff}, 100)}
	got := testkit.Must(Codec{MaxString: 10}.Marshal(start)).Materialize()
	if want := testkit.Must(proto.Marshal(start)); !bytes.Equal(got, want) {
		t.Errorf("encoding = %x, want %x", got, want)
	}
	if err := decode(got[:len(got)-1], start); err == nil {
		t.Error("a truncated message was accepted")
	}
}

func FuzzRepair(f *testing.F) {
	f.Add(testkit.Must(proto.Marshal(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Start{Start: &pluginpb.Start{Name: "é", Token: []byte{0xff}}}})))
	f.Add([]byte("\x0a\x03\x2a\x01\xff"))
	f.Add([]byte("\x0a\x7f"))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var before, after pluginpb.ToPlugin
		repaired := repair(encoded, before.ProtoReflect().Descriptor(), maxDepth)
		if proto.Unmarshal(encoded, &before) != nil {
			return
		}
		if err := proto.Unmarshal(repaired, &after); err != nil || !proto.Equal(&before, &after) {
			t.Errorf("valid message %v became %v, %v", &before, &after, err)
		}
	})
}
