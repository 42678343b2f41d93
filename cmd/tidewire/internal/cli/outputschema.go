package cli

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// SchemaField describes one field of a command's JSON output: its path, its type and its meaning.
type SchemaField struct{ Path, Kind, Doc string }

// shaped is a type with its own JSON encoding. JSONShape returns a value whose fields describe that encoding.
type shaped interface{ JSONShape() any }

// SchemaOf lists the JSON fields of a type in the order in which they are printed. Nested fields follow their
// parent, with paths such as partitions[].number.
func SchemaOf(t reflect.Type) []SchemaField {
	var out []SchemaField
	walkSchema(t, "", &out)
	return out
}

// walkSchema appends the fields of t to out. path is the path of t itself.
func walkSchema(t reflect.Type, path string, out *[]SchemaField) {
	for t.Kind() == reflect.Pointer || isList(t) {
		if isList(t) {
			path += "[]"
		}
		t = t.Elem()
	}
	t = encodedType(t)
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() {
		return
	}
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			walkSchema(f.Type, path, out)
			continue
		}
		if name == "" || name == "-" {
			continue
		}
		at := strings.TrimPrefix(path+"."+name, ".")
		kind := kindOf(f.Type)
		if strings.Contains(options, "omitempty") {
			kind += ", may be missing"
		}
		*out = append(*out, SchemaField{Path: at, Kind: kind, Doc: f.Tag.Get("doc")})
		walkSchema(f.Type, at, out)
	}
}

// isList reports whether JSON encodes t as an array. A []byte becomes a string.
func isList(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8
}

// encodedType returns the type whose fields describe the JSON of t. That is t itself, unless t is shaped.
func encodedType(t reflect.Type) reflect.Type {
	if s, ok := reflect.New(t).Interface().(shaped); ok {
		return reflect.TypeOf(s.JSONShape())
	}
	return t
}

// kindOf names the JSON type of t for the user.
func kindOf(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[time.Time]():
		return "time, RFC 3339"
	case reflect.TypeFor[json.RawMessage]():
		return "any"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return kindOf(t.Elem())
	case reflect.Slice:
		if !isList(t) {
			return "string"
		}
		return "list of " + kindOf(t.Elem())
	case reflect.Struct:
		return "object"
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "true or false"
	case reflect.Float64:
		return "number"
	}
	return "whole number"
}

// printSchema prints the schema of the command's JSON output, for `--output help`.
func (v *View) printSchema() {
	fmt.Fprintf(v.app.Out, "-o json prints %s:\n\n", v.Shows())
	v.app.Table(schemaRows(v.Schema))
	if v.OfMany != nil {
		fmt.Fprint(v.app.Out, "\nand of many records an object with their sum:\n\n")
		v.app.Table(schemaRows(v.OfMany))
	}
}

// Shows describes the top level of the command's JSON output, such as "a list of objects".
func (v *View) Shows() string {
	switch {
	case v.lines:
		return "an object a line"
	case isList(v.Schema):
		return "a list of objects"
	}
	return "an object"
}

func schemaRows(t reflect.Type) (rows [][]string) {
	for _, f := range SchemaOf(t) {
		rows = append(rows, []string{f.Path, f.Kind, f.Doc})
	}
	return rows
}
