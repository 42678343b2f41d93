package httpapi_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/httpapi"
)

type object = map[string]any

var description = sync.OnceValue(func() (all object) {
	text, err := os.ReadFile("openapi.json")
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		panic(err)
	}
	return all
})

// at returns the object at a path below v, and follows references. It returns nil if there is none.
func at(v any, path ...string) object {
	o, _ := v.(object)
	if ref, ok := o["$ref"].(string); ok {
		o = at(description(), strings.Split(ref, "/")[1:]...)
	}
	if len(path) == 0 || o == nil {
		return o
	}
	return at(o[path[0]], path[1:]...)
}

func list(v any) []any {
	l, _ := v.([]any)
	return l
}

func TestDescriptionHasTheRoutes(t *testing.T) {
	described := make(map[string][]string)
	for path, methods := range at(description(), "paths") {
		for method, operation := range at(methods) {
			var query []string
			for _, p := range list(at(operation)["parameters"]) {
				if name := at(p)["name"].(string); at(p)["in"] == "query" {
					query = append(query, name)
				} else if at(p)["in"] == "path" && !strings.Contains(path, "{"+name+"}") {
					t.Errorf("%s has no %s", path, name)
				}
			}
			described[strings.ToUpper(method)+" "+path] = query
		}
	}
	same := func(a, b []string) bool {
		return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
	}
	if !maps.EqualFunc(described, httpapi.Routes(), same) {
		t.Errorf("openapi.json has\n%v\nthe server has\n%v", described, httpapi.Routes())
	}
}

// conforms checks an answer against openapi.json. All answers in the tests of this package pass here.
func conforms(t *testing.T, r *http.Response, body string) {
	t.Helper()
	method, path := r.Request.Method, httpapi.RouteOf(r.Request.Method, r.Request.URL.Path)
	if path == "" {
		return
	}
	what := fmt.Sprint(method, " ", path, " ", r.StatusCode)
	want := at(description(), "paths", path, strings.ToLower(method), "responses", fmt.Sprint(r.StatusCode))
	if want == nil {
		t.Fatalf("openapi.json lacks %s: %s", what, body)
	}
	for name := range at(want, "headers") {
		if r.Header.Get(name) == "" && name != "Link" {
			t.Errorf("%s lacks the header %s", what, name)
		}
	}
	kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	if body != "" && at(want, "content", kind) == nil {
		t.Errorf("openapi.json lacks the type %s for %s", kind, what)
	}
	if schema := at(want, "content", kind, "schema"); schema["type"] == "object" {
		for line := range strings.Lines(body) {
			fitsText(t, schema, line)
		}
	}
}

func fitsText(t *testing.T, schema object, text string) {
	t.Helper()
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil || !fits(schema, v) {
		t.Errorf("%.300s does not fit %v: %v", text, schema, err)
	}
}

// fits knows the parts of JSON Schema that openapi.json uses.
func fits(schema object, v any) bool {
	switch v := v.(type) {
	case object:
		for name, member := range v {
			if !fits(at(schema, "properties", name), member) {
				return false
			}
		}
		return schema["type"] == "object" && !slices.ContainsFunc(list(schema["required"]), func(name any) bool { return v[name.(string)] == nil })
	case []any:
		return schema["type"] == "array" && !slices.ContainsFunc(v, func(item any) bool { return !fits(at(schema, "items"), item) })
	case string:
		return schema["type"] == "string" && (schema["enum"] == nil || slices.Contains(list(schema["enum"]), any(v)))
	case float64:
		return schema["type"] == "integer"
	case bool:
		return schema["type"] == "boolean"
	}
	return false
}
