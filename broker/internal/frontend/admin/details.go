package admin

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// auditedFields lists the string fields that the audit log may contain. It never contains other strings or any bytes
// field, because they may hold part of a record or a secret.
var auditedFields = []protoreflect.Name{
	"name", "stream", "consumer", "subject", "subjects", "reason", "nats_settings", "paths", "etag", "request_id",
	"effect", "who", "rights", "role", "token_id", "key_id", "client_ids", "user", "place", "kind", "filters",
	"dead_letter",
}

// maxDetailsBytes is how many bytes of a request the audit log keeps.
const maxDetailsBytes = 1 << 10

// detailsOf returns a request for the audit log, as JSON. The names of the fields that it leaves out are in the member
// "hidden".
func detailsOf(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return ""
	}
	m = proto.Clone(m)
	hidden := hide(m.ProtoReflect())
	details := protojson.MarshalOptions{}.Format(m)
	if len(hidden) > 0 {
		slices.Sort(hidden)
		rest := strings.TrimPrefix(details, "{")
		if rest != "}" {
			rest = "," + rest
		}
		details = `{"hidden":["` + strings.Join(slices.Compact(hidden), `","`) + `"]` + rest
	}
	if len(details) > maxDetailsBytes {
		details = strings.ToValidUTF8(details[:maxDetailsBytes], "") + "…"
	}
	return details
}

// hide clears the fields that the audit log may not have, and returns their names.
func hide(m protoreflect.Message) (hidden []string) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		unlistedString := f.Kind() == protoreflect.StringKind && !slices.Contains(auditedFields, f.Name())
		switch {
		case f.IsMap(), f.Kind() == protoreflect.BytesKind, unlistedString:
			m.Clear(f)
			hidden = append(hidden, f.JSONName())
		case f.Message() == nil:
		case f.IsList():
			for i := range v.List().Len() {
				hidden = append(hidden, hide(v.List().Get(i).Message())...)
			}
		default:
			hidden = append(hidden, hide(v.Message())...)
		}
		return true
	})
	return hidden
}
