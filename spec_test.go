package onelease

import (
	"reflect"
	"testing"

	"github.com/onelease/onelease/assembly"
)

// The compiler checks the types that Go converts. These tests check those that are copied field by field.

func TestRouterIsCopiedWhole(t *testing.T) {
	convert := func(r Router) assembly.Router { return convertRouters([]Router{r})[0] }
	checkCopy(t, convert, "Edge") // withEdges has moved it into Own
}

func TestHostingConfigIsCopiedWhole(t *testing.T) {
	checkCopy(t, func(c HostingConfig) assembly.HostingConfig { return c.convert() }, "")
}

// checkCopy sets one field of a From at a time, and checks that convert sets exactly the field of that name.
func checkCopy[From, To any](t *testing.T, convert func(From) To, except string) {
	for field := range reflect.TypeFor[From]().Fields() {
		if field.Name == except {
			continue
		}
		var from From
		setNonZero(reflect.ValueOf(&from).Elem().FieldByName(field.Name))

		var got []string
		for copied, value := range reflect.ValueOf(convert(from)).Fields() {
			if !value.IsZero() {
				got = append(got, copied.Name)
			}
		}
		if len(got) != 1 || got[0] != field.Name {
			t.Errorf("%T.%s sets the fields %q, want only its counterpart", from, field.Name, got)
		}
	}
}

func setNonZero(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Func:
		v.Set(reflect.MakeFunc(v.Type(), nil))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Struct:
		setNonZero(v.Field(0))
	default:
		v.SetInt(1)
	}
}
