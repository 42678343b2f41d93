package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/yamlfile"
)

const (
	// maxFile is the largest configuration file, in bytes.
	maxFile = 256 << 10
	// maxKey is how many bytes of an unknown key a message shows.
	maxKey = 100
)

// readFile reads the settings in the file called name.
func readFile(name string) (map[string]value, Problems) {
	var problems Problems
	f, err := os.Open(name)
	if _, bad := ParsePath(name); err != nil && bad != nil {
		problems.add(idUnreadable, name, "the path %v", bad)
		return nil, problems
	}
	if err != nil {
		problems.add(idUnreadable, name, "%v: give the path of a file that this user may read", withoutPath(err))
		return nil, problems
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.IsDir() {
		problems.add(idUnreadable, name, "it is a directory: name a file in it")
		return nil, problems
	}
	b, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		problems.add(idUnreadable, name, "%v", withoutPath(err))
		return nil, problems
	}
	return parse(name, b)
}

// withoutPath returns err without its path, because the message already begins with the path.
func withoutPath(err error) error {
	if p, ok := errors.AsType[*os.PathError](err); ok {
		return p.Err
	}
	return err
}

// parse reads YAML: a mapping of settings, nested by section or with dots in the keys. After a wrong value parse
// continues, so that it reports all problems at once. After a syntax error it stops.
func parse(name string, b []byte) (_ map[string]value, problems Problems) {
	if len(b) > maxFile {
		problems.add(idUnreadable, name, "it is larger than %s, the limit for a configuration: is it the right file?",
			BytesText(maxFile))
		return nil, problems
	}
	var documents []*yaml.Node
	b, bad := yamlfile.Text(b)
	if bad == nil {
		documents, bad = yamlfile.Parse(b)
	}
	if bad != nil {
		problems.add(idSyntax, bad.Where(name), "%s", bad.What)
		return nil, problems
	}
	r := &reader{name: name, values: make(map[string]value)}
	if len(documents) > 0 {
		r.readMapping("", documents[0])
	}
	if len(documents) > 1 {
		r.problems.add(idSyntax, r.at(documents[1]),
			"a second document begins: a configuration is one document, so remove the ---")
	}
	return r.values, r.problems
}

// reader collects the settings and problems of a document.
type reader struct {
	name     string
	inline   bool // the document is one value, so name is the place of all its parts
	values   map[string]value
	problems Problems
}

// at returns the position of n for a message, as file:line:column.
func (r *reader) at(n *yaml.Node) string {
	if r.inline {
		return r.name
	}
	return fmt.Sprintf("%s:%d:%d", r.name, n.Line, n.Column)
}

// readMapping reads the settings below prefix, which is "" or ends with a dot.
func (r *reader) readMapping(prefix string, n *yaml.Node) {
	pairs, ok := yamlfile.Pairs(n)
	for _, pair := range pairs {
		r.pair(prefix, pair)
	}
	if !ok && !yamlfile.IsNull(n) {
		what := "the file"
		if prefix != "" {
			what = strings.TrimSuffix(prefix, ".")
		}
		r.problems.add(idType, r.at(n), "%s is %s, but must contain settings, each written as name: value",
			what, yamlfile.Describe(n))
	}
}

// pair reads one key with its value, which is a setting or a section with more settings.
func (r *reader) pair(prefix string, pair yamlfile.Pair) {
	key, ok := pair.Name()
	if !ok {
		r.problems.add(idType, r.at(pair.Key), "a key is %s: keys are plain words", yamlfile.Describe(pair.Key))
		return
	}
	where := r.at(pair.Key)
	key = prefix + key
	section := isSection(key)
	s := find(key)
	switch {
	case s == nil && section:
		r.readMapping(key+".", pair.Value)
		return
	case s == nil:
		say := fmt.Sprintf("%.*q is not a setting", maxKey, key)
		if near := cmp.Or(nearest(key[:min(len(key), maxKey)]), nearSection(key)); near != "" {
			say += ": did you mean " + near + "?"
		} else {
			say += ": `tidewire config example` lists all settings"
		}
		r.problems.add(idUnknown, where, "%s", say)
		return
	}
	text, ok := scalar(pair.Value, s.Path)
	if !ok && s.Kind == List {
		before := len(r.problems)
		list := r.issuers(pair.Value)
		if len(r.problems) > before {
			return
		}
		text = cmp.Or(issuersText(list), "[]")
		ok = true
	}
	if !ok {
		r.problems.add(idType, r.at(pair.Value), "%s is %s, but must be a single value: %s",
			key, yamlfile.Describe(pair.Value), s.Kind)
		return
	}
	if first, twice := r.values[key]; twice {
		r.problems.add(idTwice, where, "%s is already set at %s: keep one of them", key, first.Origin)
		return
	}
	r.values[key] = value{Text: text, Origin: where}
}

// scalar returns the text of n, and whether it is a single value. The text of null is empty, which means not set.
func scalar(n *yaml.Node, path bool) (string, bool) {
	if !yamlfile.IsNull(n) {
		return yamlfile.Scalar(n)
	}
	if path && n.Value == "~" {
		return "~", true // YAML's null, but for a path the user means the home directory
	}
	return "", true
}

// isSection reports whether key is a section, which means that some settings begin with it.
func isSection(key string) bool {
	for i := range table {
		if strings.HasPrefix(table[i].Key, key+".") {
			return true
		}
	}
	return false
}

// nearSection returns the section that is spelled most like key, or "".
func nearSection(key string) string {
	best := ""
	at := 3
	for i := range table {
		section, _, ok := strings.Cut(table[i].Key, ".")
		if d := prose.Distance(key[:min(len(key), maxKey)], section); ok && d < at {
			best = section
			at = d
		}
	}
	return best
}
