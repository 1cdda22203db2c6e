package dialer_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	_ "github.com/onelease/onelease/cluster/clusterpb"
	_ "github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	_ "github.com/onelease/onelease/cluster/nodepb"
	_ "github.com/onelease/onelease/cluster/reloadpb"
	_ "github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/prototest"
)

// rpcMessages returns the requests and replies of all calls between machines.
func rpcMessages() (all []protoreflect.MessageDescriptor) {
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !strings.HasPrefix(string(file.Package()), "onelease.") {
			continue
		}
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				all = append(all, methods.Get(j).Input(), methods.Get(j).Output())
			}
		}
	}
	return all
}

// TestNoStringClosesAStream sends each string of each message in both directions, over one stream.
func TestNoStringClosesAStream(t *testing.T) {
	switches.SkipUnlessSlow(t)
	replies := make(chan proto.Message, 1)
	server := grpc.NewServer(append(dialer.ServerOptions(), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		for {
			if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
				return err
			}
			if err := stream.SendMsg(<-replies); err != nil {
				return err
			}
		}
	}))...)
	ln := memconn.Listen("balancer")
	go server.Serve(ln)
	defer server.Stop()

	conn := testkit.Must(dialer.Dialer{Dial: func(ctx context.Context, _ string) (net.Conn, error) { return ln.Dial(ctx) }}.Connect("balancer"))
	defer conn.Close()
	stream := testkit.Must(conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/test/Echo"))

	var checked []protoreflect.FullName
	for _, message := range rpcMessages() {
		for _, field := range prototest.Strings(message) {
			if slices.Contains(checked, field.Name()) {
				continue
			}
			checked = append(checked, field.Name())

			for _, text := range prototest.BadTexts {
				sent := field.Message(text)
				received := sent.ProtoReflect().New().Interface()
				replies <- sent
				testkit.Check(t, stream.SendMsg(sent))
				if err := stream.RecvMsg(received); err != nil {
					t.Fatalf("%s as %.20q has closed the stream: %v", field.Name(), text, err)
				}
				if !proto.Equal(sent, field.Message(text)) {
					t.Errorf("%s: sending has changed the caller's message", field.Name())
				}
				if encoded := testkit.Must(proto.Marshal(received)); !strings.Contains(string(encoded), text[:3]) {
					t.Errorf("%s arrived as %.60q, want the beginning of %.20q", field.Name(), encoded, text)
				}
			}
		}
	}
	if len(checked) < 100 {
		t.Errorf("checked %d strings, want at least 100", len(checked))
	}
}
