// Package prototest finds the strings in protobuf messages, so that a test also covers those that are added later.
//
//	for _, field := range prototest.Strings(descriptor) {
//		send(field.Message("caf\xe9"))
//	}
package prototest

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/onelease/onelease/test/testkit"
)

// BadTexts are the texts that gRPC refuses: invalid UTF-8, and 5 MB. Each begins with three letters.
var BadTexts = []string{"caf\xe9.i2p", strings.Repeat("big", 5<<20/3)}

// A String is the path from a message to a string in it.
type String []protoreflect.FieldDescriptor

// Strings returns the strings of a message and its submessages.
func Strings(message protoreflect.MessageDescriptor) []String { return stringsBelow(nil, message) }

func stringsBelow(parent String, message protoreflect.MessageDescriptor) (all []String) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		path := slices.Concat(parent, String{field})
		switch {
		case field.Kind() == protoreflect.StringKind:
			all = append(all, path)
		case field.Message() != nil && !slices.Contains(parent, field):
			all = append(all, stringsBelow(path, field.Message())...)
		}
	}
	return all
}

// Name returns the full name of the string's field.
func (s String) Name() protoreflect.FullName { return s[len(s)-1].FullName() }

// Message returns a message in which only that string is set.
func (s String) Message(text string) proto.Message {
	m := testkit.Must(protoregistry.GlobalTypes.FindMessageByName(s[0].ContainingMessage().FullName())).New()
	s.set(m, protoreflect.ValueOfString(text))
	return m.Interface()
}

func (s String) set(m protoreflect.Message, text protoreflect.Value) {
	field, rest := s[0], s[1:]
	switch {
	case field.IsMap():
		rest.setEntry(m.Mutable(field).Map(), text)
	case field.IsList() && len(rest) == 0:
		m.Mutable(field).List().Append(text)
	case field.IsList():
		rest.set(m.Mutable(field).List().AppendMutable().Message(), text)
	case len(rest) == 0:
		m.Set(field, text)
	default:
		rest.set(m.Mutable(field).Message(), text)
	}
}

// setEntry adds an entry to a map whose keys are strings.
func (s String) setEntry(entries protoreflect.Map, text protoreflect.Value) {
	anyKey := protoreflect.ValueOfString("key").MapKey()
	switch {
	case s[0].Name() == "key":
		entries.Set(text.MapKey(), entries.NewValue())
	case len(s) == 1:
		entries.Set(anyKey, text)
	default:
		s[1:].set(entries.Mutable(anyKey).Message(), text)
	}
}
