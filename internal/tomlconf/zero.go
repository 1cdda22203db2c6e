package tomlconf

import (
	"reflect"
	"strconv"
)

// keepZeros replaces each top-level integer that text explicitly sets to zero with the value of its
// field's "zero" tag. A zero field selects the default, so a setting for which 0 has its own
// meaning stores that meaning as another number:
//
//	MaxBody Size `toml:"max-body" zero:"-1" comment:"largest request body; 0 is no limit"`
func keepZeros(text []byte, into any) {
	v := reflect.Indirect(reflect.ValueOf(into))
	if v.Kind() != reflect.Struct {
		return
	}
	for i := range v.NumField() {
		tag := v.Type().Field(i).Tag
		zero, err := strconv.ParseInt(tag.Get("zero"), 10, 64)
		if err != nil || !v.Field(i).CanInt() || v.Field(i).Int() != 0 {
			continue
		}
		if table, _ := ParseTable(string(text)); table[tag.Get("toml")] != nil {
			v.Field(i).SetInt(zero)
		}
	}
}
