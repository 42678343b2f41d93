//go:build !race

package applyplan

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// sample is as File.Text writes it.
const sample = `streams:
  orders:
    subjects: ["*.new", orders]
    partitions: 4
    max_age: 7d
    max_bytes: 10GB
    max_records: 1000
  "007":
    subjects: [">"]
    sealed: true

consumers:
  mail:
    kind: queue
    filter: ">"
    backoff: [1s, 1m]

rules:
  - allow * publish,read >
  - member alice shop

quotas:
  shop:
    publish_bytes: 1MiB
`

func replaced(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(sample) }

func inUTF16(s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + s)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

var spellings = map[string]string{
	"as written":         sample,
	"BOM and CRLF":       "\ufeff" + replaced("\n", "\r\n"),
	"CR":                 replaced("\n", "\r"),
	"some CRLF":          replaced("7d\n", "7d\r\n"),
	"UTF-16":             inUTF16(replaced("\n", "\r\n")),
	"tabs":               replaced("  ", "\t", ": ", ":\t"),
	"comments":           "# ours\n---\n" + replaced("\n", " # it's *, [\n"),
	"no last newline":    strings.TrimSpace(sample),
	"units":              replaced("10GB", "10 GB", "1000", "1_000", "7d", "1 week", "1MiB", "1 MiB/s", "true", "yes"),
	"bare wildcards":     replaced(`"`, ""),
	"lists in lines":     replaced(`["*.new", orders]`, "\n    - *.new\n    - orders", `[">"]`, "\n      - >"),
	"list over lines":    replaced(`["*.new", orders]`, "[\n      *.new,\n      orders\n    ]"),
	"one subject":        replaced(`[">"]`, ">"),
	"keys like flags":    replaced("max_age", "max-age", "quotas", "Quotas"),
	"defaults":           replaced("kind: queue", "kind: queue\n    ack_wait: 30s\n    expire: none\n    max_deliveries: 0"),
	"rule as in a shell": replaced("allow * publish,read >", "Allow  '*' read, publish '>'"),
	"a rule twice":       replaced("  - member alice shop", "  - member alice shop\n  - member alice shop"),
	"documents":          replaced("\n\n", "\n---\n", `  "007"`, "...\n---\nstreams:\n  007") + "---\n",
	"empty documents":    "%YAML 1.1\n---\n---\n" + replaced("\n\n", "\n--- # a\n# b\n---\n...\n---\n---\n"),
	"aliases":            replaced(`[">"]`, "[&all >]", `filter: ">"`, "filter: *all", `["*.new", orders]`, "&list\n    - &new *.new\n    - orders"),
	"merge keys": "x-a: &a {max-age: 1d, partitions: 4}\nx-b: &b\n  <<: *a\n  partitions: 9\n  max_records: 1000\n" +
		replaced("    partitions: 4\n", "", "max_records: 1000", "<<: [*a, *b]"),
	"YAML 1.2":     "%YAML 1.2\n---\n" + sample,
	"empty item":   "x-a:\n- # b\n" + sample,
	"empty anchor": "x-a: &a\n" + replaced("sealed: true", "sealed: true\n    <<: *a"),
	"JSON": `{"streams": {"orders": {"subjects": ["*.new", "orders"], "partitions": 4, "max_age": "7d", "max_bytes": 1e10, "max_records": 1000},
		"007": {"subjects": [">"], "sealed": true}}, "consumers": {"mail": {"kind": "queue", "filter": ">", "backoff": ["1s", "1m"]}},
		"rules": ["allow * publish,read >", "member alice shop"], "quotas":{"shop":{"publish_bytes":1048576}}}`,
}

func TestSpellings(t *testing.T) {
	for name, text := range spellings {
		if f, err := Parse("f", []byte(text)); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if f.Text() != sample {
			t.Errorf("%s reads as\n%s", name, f.Text())
		}
	}
}

func TestMistakes(t *testing.T) {
	token := "tw_GRZ5W2QK_" + strings.Repeat("A", 26)
	for text, says := range map[string]string{
		"# nothing":            "f: it has none of the sections",
		"stream:":              `f:1: the file has the unknown key "stream": did you mean streams?`,
		"streams:\n  a:\n  a:": `f:3: streams already has "a" in line 2`,
		"rules:\nrules:":       `f:2: the file already has "rules" in line 1`,
		"streams:\n  a:\n    max-age: 1d\n    max_age:":  `f:4: stream a already has "max_age" in line 3`,
		"streams:\n  a:\n    max_age:\n  b:":             "f:3: stream a: max_age has no value",
		"streams:\n  a:\n  max_age: 7d":                  "f:3: stream max_age is a single value",
		"streams:\n  - name: a":                          "f:2: streams is a list",
		"streams:\n  a:\n\tmax_age: 7d":                  "f:3: a tab indents this line",
		"streams: {a: {max_age: 7}}":                     "has no unit",
		"streams: {a: {max_age: 1us}}":                   "whole milliseconds",
		"streams: {a: {max_records: 500.000}}":           "may mean 500000 or 500",
		"streams: {a: {id_window: 1m}}":                  "shorter than 2m",
		"streams: {a: {partitions: 0}}":                  "0 is not 1 to",
		"streams: {a: {subjects: []}}":                   "has no value",
		"streams:\n  a:\n    subjects: a, b":             "write a list of subjects as [a, b]",
		"streams:\n  a:\n    subjects: “a”":              "has quotes",
		"streams: {a: {keep_latest: 1, tier_after: 1d}}": "keep_latest excludes",
		"streams: &x {a: *x}":                            "f:1: the alias *x has no complete anchor",
		"x-a: &x {}\n---\nstreams: *x":                   "f:3:10: the alias *x",
		"streams: {a: {<<: 1}}":                          "the value of << is a single value",
		"defaults: &x {}":                                "begins with x-",
		"streams:\n  &x a:\n  b:":                        "anchor",
		"streams: {\"a\\e\": }":                          `a\x1b`,
		"streams:\n  a:\n---\nstreams:\n  a:":            "f:5: stream a is already defined at f:2",
		"streams: \xff":                                  "f:1: it is not text in UTF-8",
		"consumers: {a: {filter: []}}":                   "filter has no value",
		"consumers: {a: {filter: [b, a, b]}}":            "in the list twice",
		"consumers: {a: }":                               "it has no filter",
		"consumers: {a: {filter: a, ack_wait: 1s}}":      "add `kind: queue`",
		"consumers: {a: {filter: a, kind: work}}":        "neither positions nor queue",
		"rules:\n- allow a read":                         "f:2: \"allow a read\" is not a rule",
		"rules:\n- allow a write b":                      `"write" is not a permission`,
		"rules:\n- allow a read b c":                     `"read b" is not a permission`,
		"rules:\n- allow “a” read b":                     "quotes of a word processor",
		"rules:\n- who: a":                               "must be one line",
		"rules:\n- allow " + token + " read":             `"allow (a token) read" is not a rule`,
		"quotas: {a: }":                                  "it has no limit",
		"quotas:\n  *:\n    streams: 1":                  "name a client or a role",
	} {
		if _, err := Parse("f", []byte(text)); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v, want %q", text, err, says)
		}
	}
}

// FuzzParse: what Parse accepts, it reads again from File.Text as the same file.
func FuzzParse(f *testing.F) {
	for _, text := range spellings {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := Parse("f", b)
		if err != nil {
			return
		}
		again, err := Parse("f", []byte(file.Text()))
		if err != nil || again.Text() != file.Text() {
			t.Fatalf("%v:\n%s", err, file.Text())
		}
	})
}

func TestTokenInPlaceOfARight(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{}).String()
	_, err := Parse("f", []byte("rules:\n- allow shop "+token+" a"))
	if err == nil || strings.Contains(err.Error(), strings.ToLower(token[len(token)-20:])) || !strings.Contains(err.Error(), "a token") {
		t.Errorf("got %v, want a refusal without the token", err)
	}
}

func TestManyAnchors(t *testing.T) {
	flat, nested := "streams:\n", "x-0: &a0 {}\n"
	for i := range 200 {
		flat += fmt.Sprintf("  s%d: &a%[1]d\n    max_age: &b 1d\n  t%[1]d: *a%[1]d\n", i)
		nested += fmt.Sprintf("x-%d: &a%[1]d {<<: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	if got := strings.Count(parsed(t, flat).Text(), "max_age: "); got != 400 {
		t.Errorf("%d streams have the setting", got)
	}
	if _, err := Parse("f", []byte(nested+"streams: *a200")); err == nil || !strings.Contains(err.Error(), "expand to more than 8 MiB") {
		t.Error(err)
	}
}

func TestTextStaysText(t *testing.T) {
	for _, text := range []string{"007", "no", "Off", "1e3", "0x1F", "1_000", "1.5", "12:30", "2026-01-02", "~", "null", "=", "<<"} {
		want := fmt.Sprintf("streams:\n  a:\n    subjects: [%q]\n    partitions: 4\n\nconsumers:\n  \"no\":\n    filter: %[1]q\n", text)
		if got := parsed(t, want).Text(); got != want {
			t.Errorf("%s is written as\n%s", text, got)
		}
	}
}
