package applyplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/text/yamlfile"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// MaxFileBytes is the size of the largest file that Parse reads.
const MaxFileBytes = 4 << 20

// topLevel is how messages name the mapping that has the sections.
const topLevel = "the file"

var sections = []string{"streams", "consumers", "rules", "quotas"}

// Source is the content of a file. Name is for messages.
type Source struct {
	Name string
	Text []byte
}

// Parse parses a single file, as ParseAll does.
func Parse(name string, b []byte) (*File, error) { return ParseAll(Source{Name: name, Text: b}) }

// ParseAll returns the union of all documents of the sources. The error is Mistakes, and has all wrong keys and values,
// each with its file and line.
func ParseAll(sources ...Source) (*File, error) {
	r := &reader{file: &File{Has: map[Kind]bool{}}, defined: map[Thing]string{}, hasRule: map[string]bool{}}
	for _, s := range sources {
		r.source(s)
	}
	if len(r.mistakes) > 0 {
		return nil, r.mistakes
	}
	return r.file, nil
}

// documentsOf returns the documents of a file, with their aliases resolved.
func documentsOf(b []byte) (documents []*yaml.Node, bad *yamlfile.Mistake) {
	if len(b) > MaxFileBytes {
		return nil, &yamlfile.Mistake{
			What: fmt.Sprintf("it is larger than %s: is it the right file?", config.BytesText(MaxFileBytes)),
		}
	}
	b, bad = yamlfile.Text(b)
	if bad == nil {
		b, bad = tidy(b)
	}
	if bad == nil {
		documents, bad = yamlfile.Parse(b)
	}
	if bad == nil {
		bad = yamlfile.Resolve(documents)
	}
	return documents, bad
}

// reader collects the contents and the mistakes of files.
type reader struct {
	name     string // of the current file
	file     *File
	defined  map[Thing]string // where each thing is defined, as file:line
	hasRule  map[string]bool  // by RuleText
	mistakes Mistakes
}

// source reads one file. It refuses an empty one even if other files are given. Otherwise the empty output of a failed
// generator would make --prune remove all that this file should have had.
func (r *reader) source(s Source) {
	r.name = s.Name
	documents, bad := documentsOf(s.Text)
	if bad != nil {
		r.report(bad)
		return
	}
	before := len(r.mistakes)
	empty := true
	for _, d := range documents {
		r.eachKnownKey(d, topLevel, sections, func(section string, n *yaml.Node) {
			empty = false
			r.section(section, n)
		})
	}
	if empty && len(r.mistakes) == before {
		r.report(&yamlfile.Mistake{
			What: "it has none of the sections " + strings.Join(sections, ", ") +
				": `tidewire export` writes a file to begin with",
		})
	}
}

// report adds a mistake of the current file. The text may quote the file, so report hides tokens in it and shortens it.
func (r *reader) report(m *yamlfile.Mistake) {
	text := fmt.Sprintf("%.400s", creds.HideTokens(m.What))
	r.mistakes = append(r.mistakes, m.Where(r.name)+": "+prose.Printable(text))
}

// mistakeAt reports a mistake at the line of a node.
func (r *reader) mistakeAt(at *yaml.Node, format string, args ...any) {
	r.report(&yamlfile.Mistake{Line: at.Line, What: fmt.Sprintf(format, args...)})
}

// eachPair calls visit for each key of a mapping, after normalize has changed its spelling. It reports duplicate keys.
// In messages, [what] names the mapping, and [example] shows a valid line of it.
//
// A merge key (<<) adds the keys that the mapping lacks; of several merged mappings, the first wins.
func (r *reader) eachPair(
	n *yaml.Node, what, example string, normalize func(string) string, visit func(key string, pair yamlfile.Pair),
) {
	all, ok := yamlfile.Pairs(n)
	if !ok && !yamlfile.IsNull(n) {
		r.mistakeAt(n, "%s is %s, but must have lines such as %s", what, yamlfile.Describe(n), example)
	}
	lines := map[string]int{} // of the keys so far
	var merged []*yaml.Node
	for _, pair := range all {
		key, ok := pair.Name()
		isMerge := pair.Merges()
		if isMerge {
			key = "<<"
		} else if !ok {
			r.mistakeAt(pair.Key, "a key is %s: write a word, if necessary in quotes", yamlfile.Describe(pair.Key))
			continue
		}
		key = normalize(key)
		if firstLine, seen := lines[key]; seen {
			r.mistakeAt(pair.Key, "%s already has %q in line %d: keep one of them", what, key, firstLine)
			continue
		}
		lines[key] = pair.Key.Line
		if !isMerge {
			visit(key, pair)
		} else if list, ok := yamlfile.Items(pair.Value); ok {
			merged = list
		} else {
			merged = []*yaml.Node{pair.Value}
		}
	}
	for _, m := range merged {
		r.eachPair(m, "the value of <<", example, normalize, func(key string, pair yamlfile.Pair) {
			if _, overridden := lines[key]; !overridden {
				lines[key] = pair.Key.Line
				visit(key, pair)
			}
		})
	}
}

// eachKnownKey calls visit for each key of a mapping that is one of keys, and reports the others. A key may be
// spelt like its flag, with a hyphen.
func (r *reader) eachKnownKey(n *yaml.Node, what string, keys []string, visit func(key string, value *yaml.Node)) {
	normalize := func(key string) string { return strings.ReplaceAll(strings.ToLower(key), "-", "_") }
	r.eachPair(n, what, "`"+keys[0]+": …`", normalize, func(key string, pair yamlfile.Pair) {
		switch near := prose.Nearest(key[:min(len(key), 100)], keys); {
		case slices.Contains(keys, key):
			visit(key, pair.Value)
		case what == topLevel && strings.HasPrefix(key, "x_"): // holds anchors, as in Docker Compose
		case near != "":
			r.mistakeAt(pair.Key, "%s has the unknown key %.100q: did you mean %s?", what, key, near)
		case what == topLevel:
			r.mistakeAt(pair.Key, "%s has the unknown key %.100q: the keys are %s; "+
				"a key that only holds anchors begins with x-", what, key, strings.Join(keys, ", "))
		default:
			r.mistakeAt(pair.Key, "%s has the unknown key %.100q: the keys are %s", what, key, strings.Join(keys, ", "))
		}
	})
}

// section reads one of the top-level sections. The method for each kind reports wrong settings itself, and returns an
// error for a mistake of the thing as a whole.
func (r *reader) section(section string, n *yaml.Node) {
	kind := Kind(strings.TrimSuffix(section, "s"))
	r.file.Has[kind] = true
	if kind == KindRule {
		r.rules(n)
		return
	}
	readers := map[Kind]func(name string, n *yaml.Node) error{
		KindStream:   r.stream,
		KindConsumer: r.consumers,
		KindQuota:    r.quota,
	}
	const example = "`NAME:`, each with its settings below it"
	r.eachPair(n, section, example, strings.TrimSpace, func(name string, pair yamlfile.Pair) {
		thing := Thing{Kind: kind, Name: name}
		if first, twice := r.defined[thing]; twice {
			r.mistakeAt(pair.Key, "%s %s is already defined at %s: define each name in one place", kind, name, first)
			return
		}
		r.defined[thing] = fmt.Sprintf("%s:%d", r.name, pair.Key.Line)
		mistakesBefore := len(r.mistakes)
		err := readers[kind](name, pair.Value)
		// If a setting was wrong, err may only be a consequence of that.
		if err != nil && len(r.mistakes) == mistakesBefore {
			r.mistakeAt(pair.Key, "%s %s: %v", kind, name, err)
		}
	})
}

// settings reads a mapping into fields.
func (r *reader) settings(n *yaml.Node, what string, fields []field) {
	var keys []string
	for _, f := range fields {
		keys = append(keys, f.key)
	}
	r.eachKnownKey(n, what, keys, func(key string, value *yaml.Node) {
		f := fields[slices.Index(keys, key)]
		values := []*yaml.Node{value}
		if list, ok := yamlfile.Items(value); ok && f.list {
			values = list
		}
		if yamlfile.IsNull(value) || len(values) == 0 {
			r.mistakeAt(value, "%s: %s has no value: give one, or remove the line", what, key)
			return
		}
		for _, v := range values {
			if text, ok := yamlfile.Scalar(v); !ok {
				r.mistakeAt(v, "%s: %s has %s in place of a single value", what, key, describe(v))
			} else if err := f.set(text); err != nil {
				r.mistakeAt(v, "%s: %s: %v", what, key, err)
			}
		}
	})
}

func describe(n *yaml.Node) string {
	if yamlfile.IsNull(n) {
		return "nothing"
	}
	return yamlfile.Describe(n)
}

func (r *reader) stream(name string, n *yaml.Node) error {
	s := Stream{&adminv1.Stream{Name: name}}
	defaultSubjects := s.Filters()
	r.settings(n, "stream "+name, s.fields())
	if slices.Equal(s.Subjects, defaultSubjects) {
		s.Subjects = nil
	}
	r.file.Streams = append(r.file.Streams, s)
	if s.KeepLatest > 0 && s.Tiering != nil {
		return errors.New("keep_latest excludes tier_after and tier_bytes: " +
			"the newest records of each key have to stay on the nodes")
	}
	return cmp.Or(creds.NoTokenInStream(name, s.Subjects), wire.ValidStreamName(name))
}

// consumers reads one consumer, or a list of consumers with the same name.
func (r *reader) consumers(name string, n *yaml.Node) (err error) {
	list, ok := yamlfile.Items(n)
	if !ok || len(list) == 0 {
		return r.consumer(name, n)
	}
	for _, item := range list {
		err = cmp.Or(err, r.consumer(name, item))
	}
	return err
}

func (r *reader) consumer(name string, n *yaml.Node) error {
	c := Consumer{Name: name}
	r.settings(n, "consumer "+name, c.fields())
	hasQueueSettings := c.AckWait > 0 || c.MaxDeliveries > 0 || len(c.Backoff) > 0 || c.DeadLetter != "" ||
		c.DiscardFailed
	switch {
	case len(c.Filters) == 0:
		return errors.New("it has no filter: say which subjects it reads, such as `filter: orders.>`")
	case !c.Queue && hasQueueSettings:
		return errors.New("only a queue has ack_wait, max_deliveries, backoff, dead_letter and discard_failed: " +
			"add `kind: queue`, or remove them")
	case c.DeadLetter != "" && overlap(c.Filters, c.DeadLetter):
		return errors.New("its filter matches dead_letter, so its dead letters would come back to it: " +
			"choose another subject")
	}
	c.clearDefaults()
	r.file.Consumers = append(r.file.Consumers, c)
	return wire.ValidConsumerName(name)
}

func (r *reader) quota(who string, n *yaml.Node) error {
	q := auth.Quota{Who: who}
	r.settings(n, "quota "+who, quotaFields(&q))
	r.file.Quotas = append(r.file.Quotas, q)
	return q.Check()
}

const ruleForm = "write `- allow WHO RIGHTS SUBJECT`, `- deny WHO RIGHTS SUBJECT` or `- member WHO ROLE`"

func (r *reader) rules(n *yaml.Node) {
	list, ok := yamlfile.Items(n)
	if !ok {
		if !yamlfile.IsNull(n) {
			r.mistakeAt(n, "rules is %s, but must be a list: %s", yamlfile.Describe(n), ruleForm)
		}
		return
	}
	for _, item := range list {
		text, ok := yamlfile.Scalar(item)
		if !ok {
			r.mistakeAt(item, "a rule is %s, but must be one line: %s", yamlfile.Describe(item), ruleForm)
			continue
		}
		rule, err := parseRule(text)
		if err != nil {
			r.mistakeAt(item, "%v", err)
			continue
		}
		canonical := RuleText(rule)
		if !r.hasRule[canonical] { // a repeated rule is no mistake
			r.hasRule[canonical] = true
			r.file.Rules = append(r.file.Rules, rule)
		}
	}
}

// parseRule parses a rule in the form of the arguments of `tidewire acl`, such as "allow shop publish,read orders.>". A
// word may have the quotes that it needs in a shell.
func parseRule(text string) (auth.Rule, error) {
	words := strings.FieldsFunc(text, func(c rune) bool { return c == ' ' })
	for i := range words {
		words[i] = unquote(words[i])
	}
	var r auth.Rule
	if len(words) > 0 {
		r.Effect = auth.Effect(strings.ToLower(words[0]))
	}
	switch last := len(words) - 1; {
	case r.Effect == auth.Member && last == 2:
		r.Who, r.Role = words[1], words[2]
	case r.Effect != auth.Member && last >= 3:
		r.Who, r.Subject = words[1], words[last]
		for right := range strings.SplitSeq(strings.Join(words[2:last], " "), ",") {
			r.Rights = append(r.Rights, auth.Right(strings.ToLower(strings.TrimSpace(right))))
		}
	default:
		return r, fmt.Errorf("%.200q is not a rule: %s", text, ruleForm)
	}
	for _, w := range []string{r.Who, r.Role, r.Subject} {
		if strings.HasPrefix(w, "“") || strings.HasPrefix(w, "‘") || strings.HasPrefix(w, "„") {
			return r, fmt.Errorf("%.200q has the quotes of a word processor: remove them", w)
		}
	}
	if err := creds.NoToken(text); err != nil { // Rule.Check would miss a token that was converted to lower case above
		return r, err
	}
	return r.Normal(), r.Check()
}

func unquote(word string) string {
	if n := len(word); n > 2 && (word[0] == '\'' || word[0] == '"') && word[n-1] == word[0] {
		return word[1 : n-1]
	}
	return word
}
