package backend

import (
	"reflect"

	"github.com/onelease/onelease/backend/pluginpb"
)

// An Updater is a Service that can apply some changes to its settings while it runs. A reload of a
// built-in service or a plugin then disturbs none of its streams.
type Updater interface {
	Service
	// PrepareUpdate returns a function that gives the running Service the settings of next, which has the
	// same type and is not running. It returns nil if only a replacement can apply them.
	PrepareUpdate(next Service) (apply func())
}

// copyService returns a copy of a Service that is a pointer to a struct, or else the Service itself.
// Decoding settings into one of them does not change the slices and maps in the fields of the other.
func copyService(service Service) Service {
	v := reflect.ValueOf(service)
	if v.Kind() != reflect.Pointer || v.IsNil() || v.Elem().Kind() != reflect.Struct {
		return service
	}
	clone := reflect.New(v.Elem().Type())
	clone.Elem().Set(v.Elem())
	for _, field := range clone.Elem().Fields() {
		switch {
		case !field.CanSet() || field.IsZero():
		case field.Kind() == reflect.Slice:
			field.Set(reflect.AppendSlice(reflect.MakeSlice(field.Type(), 0, field.Len()), field))
		case field.Kind() == reflect.Map:
			entries := reflect.MakeMap(field.Type())
			for key, value := range field.Seq2() {
				entries.SetMapIndex(key, value)
			}
			field.Set(entries)
		}
	}
	return clone.Interface().(Service)
}

// updateFunc returns a function that applies a settings document to the running service, and reports
// whether it could. It returns nil if the service is not an Updater. It must be called before configure.
func (s *pluginProgram) updateFunc() func(document string) bool {
	running, ok := s.service.(Updater)
	if !ok || s.settings() == nil {
		return nil
	}
	unconfigured := copyService(s.service)
	return func(document string) bool {
		next := pluginProgram{service: copyService(unconfigured), name: s.name}
		if next.configure(document) != nil {
			return false // the new process will report the error
		}
		apply := running.PrepareUpdate(next.service)
		if apply != nil {
			apply()
		}
		return apply != nil
	}
}

// handleUpdate replies to the host's Update.
func (r *pluginRun) handleUpdate(m *pluginpb.Update) {
	reply := &pluginpb.Updated{Id: m.GetId(), Applied: r.update != nil && r.update(m.GetSettings())}
	_ = r.send(&pluginpb.FromPlugin{Message: &pluginpb.FromPlugin_Updated{Updated: reply}}) // fails only if the host has exited
}
