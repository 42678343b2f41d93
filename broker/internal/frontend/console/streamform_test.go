package console

import (
	"testing"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestFormRefusesUnusableSubjects(t *testing.T) {
	for _, c := range []struct {
		form     form
		subjects string
		refused  bool
	}{
		{form{Bucket: true}, "b1.>", true},
		{form{Bucket: true}, "b1.> b1", false},
		{form{Bucket: true}, "*", false},
		{form{}, "b1.>", false},
		{form{}, "a.x,a.y", true},
		{form{}, "a.x, a.y", true},
		{form{Captured: []string{"a.x,a.y"}}, "a.x,a.y b", false},
	} {
		c.form.Name, c.form.Settings = "b1", map[string]string{"subjects": c.subjects}
		got, err := parseStream(t.Context(), &c.form)
		if err != nil || (got.Fields["subjects"] != "") != c.refused {
			t.Errorf("%+v: got %q and %v", c.form, got.Fields, err)
		}
	}
}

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
