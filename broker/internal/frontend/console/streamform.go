package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// form has the settings of a stream as the user types them, in the same syntax as on the command line.
type form struct {
	Name     string            `json:"name"`
	Etag     string            `json:"etag"`     // of the stream that the user changes; empty for a new one
	Settings map[string]string `json:"settings"` // by the names in formFields. An empty limit is no limit

	Bucket   bool     `json:"bucket"`   // the stream is to be a KV bucket, so it must capture its name
	Captured []string `json:"captured"` // the subjects that the stream has
}

// formField converts one setting between a stream and its text in the form. Both functions need a stream whose
// Retention is not nil.
type formField struct {
	path  string // in an update mask
	text  func(*adminv1.Stream) string
	parse func(st *adminv1.Stream, text string) error
}

// formFields has the settings that the form offers, by their names in the page.
var formFields = map[string]formField{
	"subjects": {
		path:  "subjects",
		text:  func(st *adminv1.Stream) string { return strings.Join(st.Subjects, " ") },
		parse: parseSubjects,
	},
	"partitions": countField("partitions", wire.MaxPartitions, func(st *adminv1.Stream) *uint32 { return &st.Partitions }),
	"replicas":   countField("replicas", wire.MaxReplicas, func(st *adminv1.Stream) *uint32 { return &st.Replicas }),
	"keepLatest": countField("keep_latest", wire.MaxKeepLatest, func(st *adminv1.Stream) *uint32 { return &st.KeepLatest }),
	"maxAge": {
		path: "retention.max_age",
		text: func(st *adminv1.Stream) string {
			return unlessZero(st.Retention.MaxAge.AsDuration(), units.DurationText)
		},
		parse: parseAge,
	},
	"maxBytes": {
		path: "retention.max_bytes",
		text: func(st *adminv1.Stream) string { return unlessZero(st.Retention.MaxBytes, bytesText) },
		parse: func(st *adminv1.Stream, text string) (err error) {
			st.Retention.MaxBytes, err = units.ParseBytes(cmp.Or(text, "0"))
			return err
		},
	},
	"maxRecords": {
		path: "retention.max_records",
		text: func(st *adminv1.Stream) string { return unlessZero(st.Retention.MaxRecords, decimal) },
		parse: func(st *adminv1.Stream, text string) (err error) {
			st.Retention.MaxRecords, err = units.ParseCount(cmp.Or(text, "0"))
			return err
		},
	},
	"maxRecordBytes": {
		path: "max_record_bytes",
		text: func(st *adminv1.Stream) string { return unlessZero(uint64(st.MaxRecordBytes), bytesText) },
		parse: func(st *adminv1.Stream, text string) error {
			n, err := units.ParseBytes(cmp.Or(text, "0"))
			if err == nil && n > wire.MaxRecord {
				return fmt.Errorf("give at most %s", bytesText(wire.MaxRecord))
			}
			st.MaxRecordBytes = uint32(n)
			return err
		},
	},
}

// countField returns the form field for a number from 1 to most. field points to the number in a stream.
func countField(path string, limit uint64, field func(*adminv1.Stream) *uint32) formField {
	return formField{
		path: path,
		text: func(st *adminv1.Stream) string { return unlessZero(uint64(*field(st)), decimal) },
		parse: func(st *adminv1.Stream, text string) error {
			n, err := units.ParseCount(cmp.Or(text, "0"))
			if err == nil && (n < 1 || n > limit) {
				return fmt.Errorf("give a number from 1 to %s", prose.Count(limit))
			}
			*field(st) = uint32(n)
			return err
		},
	}
}

// unlessZero formats n with text, or returns "" for 0.
func unlessZero[N ~int64 | ~uint64](n N, text func(N) string) string {
	if n == 0 {
		return ""
	}
	return text(n)
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

func bytesText(n uint64) string {
	if int64(n) < 0 { // too large for BytesText
		return decimal(n)
	}
	return units.BytesText(int64(n))
}

func parseSubjects(st *adminv1.Stream, text string) error {
	st.Subjects = strings.FieldsFunc(text, func(r rune) bool { return r == ' ' })
	if len(st.Subjects) == 0 {
		return errors.New("name at least one subject")
	}
	err := creds.NoTokenInStream("", st.Subjects)
	for i := 0; i < len(st.Subjects) && err == nil; i++ {
		err = wire.ValidFilter(st.Subjects[i])
	}
	return err
}

// checkSubjects refuses valid subjects that the user cannot have meant. An empty list means the default subjects of a
// new stream.
func (f *form) checkSubjects(subjects []string) error {
	for _, s := range subjects {
		if strings.Contains(s, ",") && !slices.Contains(f.Captured, s) {
			return errors.New("a comma would be a part of the subject: put only blanks between the subjects")
		}
	}
	if f.Bucket && len(subjects) > 0 && !capturesName(f.Name, subjects) {
		return fmt.Errorf("a KV bucket stores its keys under the subject of its name: add %s", f.Name)
	}
	return nil
}

func capturesName(name string, subjects []string) bool {
	return slices.ContainsFunc(subjects, func(filter string) bool {
		return wire.ValidFilter(filter) == nil && wire.Match(filter, name)
	})
}

func parseAge(st *adminv1.Stream, text string) error {
	if text == "" || text == "none" {
		return nil
	}
	age, err := units.ParseDuration(text)
	if age < 0 {
		return fmt.Errorf("%q is below 0: to keep records for ever, leave the field empty", text)
	}
	if age > 0 {
		st.Retention.MaxAge = durationpb.New(age)
	}
	return err
}

// streamForm returns the form with the present settings of a stream.
func (c *Console) streamForm(ctx context.Context, r *adminv1.GetStreamRequest) (*form, error) {
	got, err := c.admin.GetStream(ctx, r)
	if err != nil {
		return nil, err
	}
	out := &form{
		Name:     got.Stream.Name,
		Etag:     got.Stream.Etag,
		Settings: make(map[string]string),
		Captured: got.Stream.Subjects,
	}
	out.Bucket = got.Stream.KeepLatest > 0 && capturesName(out.Name, out.Captured)
	for name, field := range formFields {
		out.Settings[name] = field.text(got.Stream)
	}
	return out, nil
}

// parsedForm has either a request for CreateStream or UpdateStream, or what is wrong with each field of the form.
type parsedForm struct {
	Request *message          `json:"request,omitempty"`
	Fields  map[string]string `json:"fields,omitempty"`
}

// parseStream turns a form into a request, and looks at no stream. An update changes only the settings that the form
// has.
func parseStream(_ context.Context, f *form) (*parsedForm, error) {
	st := &adminv1.Stream{Name: f.Name, Etag: f.Etag, Retention: new(adminv1.Retention)}
	mask := new(fieldmaskpb.FieldMask)
	problems := make(map[string]string)
	if err := cmp.Or(creds.NoTokenInStream(f.Name, nil), wire.ValidStreamName(f.Name)); err != nil {
		problems["name"] = err.Error()
	}
	for _, name := range slices.Sorted(maps.Keys(f.Settings)) {
		field, known := formFields[name]
		if !known {
			return nil, &wire.Error{
				Code:    wire.CodeMalformed,
				Message: fmt.Sprintf("the form has no setting %.40q: if the node has a new version, load the page again", name),
			}
		}
		if err := field.parse(st, strings.TrimSpace(f.Settings[name])); err != nil {
			problems[name] = err.Error()
		}
		mask.Paths = append(mask.Paths, field.path)
	}
	if err := f.checkSubjects(st.Subjects); err != nil && problems["name"] == "" {
		problems["subjects"] = err.Error()
	}
	switch {
	case len(problems) > 0:
		return &parsedForm{Fields: problems}, nil
	case f.Etag == "":
		return &parsedForm{Request: &message{&adminv1.CreateStreamRequest{Stream: st}}}, nil
	case len(mask.Paths) == 0: // without a mask, the update would remove all limits
		return nil, &wire.Error{Code: wire.CodeMalformed, Message: "the form changes no setting"}
	}
	return &parsedForm{
		Request: &message{&adminv1.UpdateStreamRequest{Stream: st, UpdateMask: mask, RemoveSubjects: st.Subjects != nil}},
	}, nil
}
