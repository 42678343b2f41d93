package console

import (
	"testing"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The form shows each setting that it has accepted as a text that means the same.
func FuzzFormField(f *testing.F) {
	for _, text := range []string{"", "none", "0", "7d", "1h30m0.5s", "10GiB", "1500", "18446744073709551615", "a.> b", "-1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for name, field := range formFields {
			first, second := &adminv1.Stream{Retention: new(adminv1.Retention)}, &adminv1.Stream{Retention: new(adminv1.Retention)}
			if field.parse(first, text) != nil {
				continue
			}
			if err := field.parse(second, field.text(first)); err != nil || !proto.Equal(first, second) {
				t.Errorf("%s %q is %v, shown as %q, which is %v, %v", name, text, first, field.text(first), second, err)
			}
		}
	})
}
