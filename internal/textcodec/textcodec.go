// Package textcodec keeps a bad string from closing a gRPC stream. A protobuf string must be UTF-8, and gRPC closes the
// whole stream if one is not, or if a message is too large.
//
//	server := grpc.NewServer(grpc.ForceServerCodecV2(textcodec.Codec{MaxString: 8 << 10}))
//
// The codec is the last defence, and changes no valid message of ordinary size. Code that builds a message should still
// shorten an application's text, and refuse a name that must not be altered.
package textcodec

import (
	"math"
	"strings"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/onelease/onelease/internal/plaintext"
)

// replacement stands for invalid UTF-8. It is valid in no name.
const replacement = "\uFFFD"

// A Codec is gRPC's codec for protobuf, but replaces invalid UTF-8 in the strings that it sends and receives.
type Codec struct {
	// MaxString is the length in bytes at which a string is cut before it is sent. 0 is no limit.
	MaxString int
}

func standard() encoding.CodecV2 { return encoding.GetCodecV2(protocodec.Name) }

// Name is empty, so that calls keep gRPC's default content type.
func (Codec) Name() string { return "" }

// Marshal implements encoding.CodecV2. It does not change v.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	if c.MaxString == 0 {
		c.MaxString = math.MaxInt
	}
	data, err := standard().Marshal(v)
	m, isMessage := v.(proto.Message)
	if !isMessage || (err == nil && data.Len() <= c.MaxString) {
		return data, err
	}
	if err == nil && !c.hasLongString(m.ProtoReflect()) {
		return data, nil
	}

	data.Free()
	m = proto.Clone(m)
	replaceStrings(m.ProtoReflect(), func(text string) string {
		text = strings.ToValidUTF8(plaintext.Truncate(text, c.MaxString), replacement)
		return plaintext.Truncate(text, c.MaxString) // the replacement may be longer
	})
	return standard().Marshal(m)
}

func (c Codec) hasLongString(m protoreflect.Message) (found bool) {
	replaceStrings(m, func(text string) string {
		found = found || len(text) > c.MaxString
		return text
	})
	return found
}

// replaceStrings applies replace to the strings of m and its submessages. It writes only those that change.
func replaceStrings(m protoreflect.Message, replace func(string) string) {
	visit := func(value protoreflect.Value, set func(protoreflect.Value)) {
		switch v := value.Interface().(type) {
		case protoreflect.Message:
			replaceStrings(v, replace)
		case string:
			if next := replace(v); next != v {
				set(protoreflect.ValueOfString(next))
			}
		}
	}

	for field, value := range m.Range {
		switch {
		case field.IsList():
			list := value.List()
			for i := range list.Len() {
				visit(list.Get(i), func(next protoreflect.Value) { list.Set(i, next) })
			}
		case field.IsMap():
			replaceInMap(value.Map(), visit)
		default:
			visit(value, func(next protoreflect.Value) { m.Set(field, next) })
		}
	}
}

// replaceInMap passes the keys and values of entries to visit, which calls set to replace one.
func replaceInMap(entries protoreflect.Map, visit func(value protoreflect.Value, set func(protoreflect.Value))) {
	for key, value := range entries.Range {
		visit(value, func(next protoreflect.Value) { entries.Set(key, next) })
		visit(key.Value(), func(next protoreflect.Value) {
			entries.Set(next.MapKey(), entries.Get(key))
			entries.Clear(key)
		})
	}
}

// Unmarshal implements encoding.CodecV2.
func (Codec) Unmarshal(data mem.BufferSlice, v any) error {
	err := standard().Unmarshal(data, v)
	m, isMessage := v.(proto.Message)
	if err == nil || !isMessage {
		return err
	}

	repaired := repair(data.Materialize(), m.ProtoReflect().Descriptor(), maxDepth)
	return proto.Unmarshal(repaired, m)
}

// maxDepth is more than any of our messages is nested.
const maxDepth = 16

// repair returns an encoded message with valid strings. It leaves other faults to the decoder.
func repair(encoded []byte, message protoreflect.MessageDescriptor, depth int) (repaired []byte) {
	for len(encoded) > 0 && depth > 0 {
		number, wireType, size := protowire.ConsumeField(encoded)
		if size < 0 {
			break
		}
		whole := encoded[:size]
		encoded = encoded[size:]

		field := message.Fields().ByNumber(number)
		if field == nil || wireType != protowire.BytesType {
			repaired = append(repaired, whole...)
			continue
		}

		_, _, tagSize := protowire.ConsumeTag(whole)
		content, _ := protowire.ConsumeBytes(whole[tagSize:])
		switch field.Kind() {
		case protoreflect.StringKind:
			content = []byte(strings.ToValidUTF8(string(content), replacement))
		case protoreflect.MessageKind:
			content = repair(content, field.Message(), depth-1)
		}
		repaired = protowire.AppendBytes(append(repaired, whole[:tagSize]...), content)
	}
	return append(repaired, encoded...)
}

var _ encoding.CodecV2 = Codec{}
