package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// Given is a value from the command line.
type Given struct {
	Key, Value string
	Origin     string // "--listen"
}

// Options lists the sources of a configuration.
type Options struct {
	// File is the path of the YAML file. Default: none.
	File string
	// Environ is the environment, in the form of os.Environ. Default: empty.
	Environ []string
	// Flags has the settings from the command line. They override all other sources.
	Flags []Given
	// Defaults replaces the general defaults, by key, for one command.
	Defaults map[string]string
	// Partial allows a configuration without a data directory, for callers that only check or show it.
	Partial bool
	// RefusePlaceholders makes a secret such as ${NAME} a mistake. Without it the node decides: only a new one refuses it.
	RefusePlaceholders bool
}

// Loaded is a configuration and the origin of each of its values.
type Loaded struct {
	Config
	// Warnings lists the variables that Load ignored.
	Warnings Problems
	origins  map[string]string
}

// Origin returns where the value of key comes from: "default", file:line:column, an environment variable or a flag.
func (l *Loaded) Origin(key string) string {
	if o, ok := l.origins[key]; ok {
		return o
	}
	return "default"
}

// Load reads the configuration. Its error is Problems, which lists every mistake and every warning. An empty value
// counts as not set.
func Load(o Options) (*Loaded, error) {
	var problems Problems
	merged := make(map[string]value)
	for k, text := range o.Defaults {
		merged[k] = value{Text: text, Origin: "default"}
	}
	var layers []map[string]value
	if o.File != "" {
		values, wrong := readFile(o.File)
		problems = append(problems, wrong...)
		layers = append(layers, values)
	}
	values, wrong, ignored := readEnv(o.Environ)
	flags := make(map[string]value)
	for _, g := range o.Flags {
		flags[g.Key] = value{Text: g.Value, Origin: g.Origin}
	}
	layers = append(layers, values, flags)
	c := defaults()
	for n, values := range layers {
		maps.DeleteFunc(values, func(_ string, v value) bool { return strings.TrimSpace(v.Text) == "" })
		// Check every value here, so that Load also reports a wrong value that a later layer overrides.
		for i := range table {
			s := &table[i]
			if v, ok := values[s.Key]; ok {
				scratch := c
				if p := s.set(&scratch, v); p != nil {
					problems = append(problems, p...)
					delete(values, s.Key)
				}
			}
		}
		if n == 0 && o.File != "" {
			slices.SortStableFunc(problems, byLine)
		}
		maps.Copy(merged, values)
	}
	l := &Loaded{Config: c, Warnings: ignored, origins: make(map[string]string)}
	for i := range table {
		s := &table[i]
		if v, ok := merged[s.Key]; ok {
			if p := s.set(&l.Config, v); p != nil {
				problems = append(problems, p...) // from o.Defaults, which the loop above does not check
			}
			l.origins[s.Key] = v.Origin
		}
	}
	check := l.Config.Config
	unread := slices.ContainsFunc(problems, func(p *Problem) bool { return p.ID == idUnreadable || p.ID == idSyntax })
	if (o.Partial || unread) && check.DataDir == "" {
		check.DataDir = "."
	}
	for _, err := range unjoin(check.Validate()) {
		where, why := l.describeInvalid(err)
		problems.add(idConflict, where, "%s", why)
	}
	if o.RefusePlaceholders {
		for _, err := range l.Placeholders() {
			where, why := l.describeInvalid(err)
			problems.add(idType, where, "%s", why)
		}
	}
	if v, ok := merged["data"]; ok && l.DataDir != "" && l.DataDir != v.Text && exists(v.Text) {
		problems.add(idConflict, v.Origin,
			"data: an older version created the directory %q from this value: rename it to %q, or remove it if it is empty",
			v.Text, l.DataDir)
	}
	// Which may be for client commands.
	if from := l.Origin("token"); l.Token != "" && l.Join == "" && l.Nodes == "" && from != "TIDEWIRE_TOKEN" {
		problems.add(idConflict, from,
			"a token needs --join, or the setting join, with the address of a node of the cluster: otherwise this node would begin a new cluster")
	}
	problems = append(problems, wrong...)
	if len(problems) > 0 {
		return nil, append(problems, ignored...)
	}
	return l, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// describeInvalid describes an error of broker.Config.Validate: where the value was set, and why it is wrong.
func (l *Loaded) describeInvalid(err error) (where, why string) {
	field := ""
	reason := err.Error()
	if e, ok := errors.AsType[*broker.FieldError](err); ok {
		field = e.Field
		if e.Insecure { // its reason ends with the name of that setting
			reason += ": true in the file, TIDEWIRE_INSECURE=true or --insecure"
		}
	}
	switch field {
	case "DataDir":
		return "configuration",
			"data is not set: name the node's data directory with --data, with TIDEWIRE_DATA or in the file"
	case broker.MemoryShares:
		return l.memoryShares()
	}
	for i := range table {
		if s := &table[i]; field != "" && s.brokerField() == field {
			return l.originText(s.Key), reason
		}
	}
	return "configuration", reason
}

// memoryShares describes memory settings whose sum is too large. where is the origin of the first of them that was set.
func (l *Loaded) memoryShares() (where, why string) {
	var parts []string
	where = "configuration"
	for _, key := range []string{"memory.limit", "memory.publish-bytes", "memory.hot-bytes", "memory.outbound-bytes", "memory.inbound-bytes"} {
		c := l.Config
		c.Config = c.WithDefaults()
		if key != "memory.limit" {
			parts = append(parts, key+" "+find(key).text(&c))
		}
		if where == "configuration" && l.Origin(key) != "default" {
			where = l.Origin(key)
		}
	}
	limit := l.WithDefaults().MemoryLimit
	return where, fmt.Sprintf(
		"%s are together more than 3/4 of memory.limit (%s), the most that is allowed: lower them, or raise memory.limit",
		strings.Join(parts, ", "), BytesText(limit))
}

// byLine orders the problems of one file by their line.
func byLine(a, b *Problem) int {
	line := func(p *Problem) (n int) {
		parts := strings.Split(p.Where, ":")
		if len(parts) > 2 {
			n, _ = strconv.Atoi(parts[len(parts)-2])
		}
		return n
	}
	return cmp.Compare(line(a), line(b))
}

// originText is the origin of key for a message.
func (l *Loaded) originText(key string) string {
	if o := l.Origin(key); o != "default" {
		return o
	}
	return "default of " + key
}

// unjoin returns the errors that errors.Join joined.
func unjoin(err error) []error {
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		return many.Unwrap()
	}
	if err != nil {
		return []error{err}
	}
	return nil
}

// others matches variables that begin like settings but belong to clients, the command line or tests.
var others = regexp.MustCompile(
	`^TIDEWIRE_(SERVER|CONTEXT|CA|CONFIG|FIGURES|SEED|KEEP|KILLS|POWER_CUTS|RECORDS|FAULTS|NODES|PAIRS|PAUSE_SECONDS|TEST_.*|CLIENT_.*)$`)

// service matches the variables that Kubernetes sets for a Service whose name begins with tidewire.
var service = regexp.MustCompile(
	`^TIDEWIRE_(.*_)?(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// readEnv reads the settings in the environment. A variable that looks like a misspelt setting is a problem. Any other
// variable that begins with TIDEWIRE_ may belong to another program, so readEnv ignores it and returns a warning.
func readEnv(environ []string) (values map[string]value, problems, ignored Problems) {
	values = make(map[string]value)
	known := make(map[string]*Setting, len(table))
	for i := range table {
		known[table[i].Env()] = &table[i]
	}
	for _, kv := range environ {
		name, text, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, "TIDEWIRE_") || strings.TrimSpace(text) == "" {
			continue
		}
		if s := known[name]; s != nil {
			values[s.Key] = value{Text: text, Origin: name}
			continue
		}
		if others.MatchString(name) || service.MatchString(name) {
			continue
		}
		if name == "TIDEWIRE_ZONE" {
			say := "it is for client commands, and the node ignores it: its own zone is TIDEWIRE_NODE_ZONE"
			ignored = append(ignored, &Problem{ID: idUnknown, Where: name, What: say, Warning: true})
			continue
		}
		if len(name) > maxKey {
			name = name[:maxKey]
		}
		best := nearestEnv(name)
		if section, _, _ := strings.Cut(strings.ToLower(name[len("TIDEWIRE_"):]), "_"); best == "" && !isSection(section) {
			say := "it is not a setting, and the node ignores it"
			if near := beginningOf(name); near != "" {
				say += ": did you mean " + near + "?"
			}
			ignored = append(ignored, &Problem{ID: idUnknown, Where: name, What: say, Warning: true})
			continue
		}
		say := "it looks like a setting but is not one: unset it, or see `tidewire config example`"
		if best != "" {
			say = fmt.Sprintf("it is not a setting: did you mean %s?", best)
		}
		problems.add(idUnknown, name, "%s", say)
	}
	return values, problems, ignored
}

// beginningOf returns the longest variable of a setting that name begins with, such as TIDEWIRE_DATA for
// TIDEWIRE_DATA_DIR, or "".
func beginningOf(name string) (longest string) {
	for i := range table {
		if own := table[i].Env(); strings.HasPrefix(name, own+"_") && len(own) > len(longest) {
			longest = own
		}
	}
	return longest
}

// nearestEnv returns the variable, of a setting or of the command line, that is spelled most like name, or "" if none
// is similar.
func nearestEnv(name string) string {
	rest := strings.TrimPrefix(name, "TIDEWIRE_")
	_, short, _ := strings.Cut(rest, "_")
	best := ""
	at := 1 + len(rest)/3
	consider := func(variable string, d int) {
		if d < at || d == at && best != "" && variable < best {
			best = variable
			at = d
		}
	}
	for _, own := range []string{"SERVER", "CONTEXT", "CONFIG"} {
		consider("TIDEWIRE_"+own, prose.Distance(rest, own))
	}
	for i := range table {
		full := strings.TrimPrefix(table[i].Env(), "TIDEWIRE_")
		consider(table[i].Env(), prose.Distance(rest, full))
		if _, in, ok := strings.Cut(full, "_"); ok { // the right name with a wrong section, or without one
			consider(table[i].Env(), 1+min(prose.Distance(rest, in), prose.Distance(short, in)))
		}
	}
	return best
}

// FileFrom returns the path of the configuration file: flag if it is set, otherwise TIDEWIRE_CONFIG, otherwise "".
func FileFrom(flag string, getenv func(string) string) string {
	if flag != "" || getenv == nil {
		return flag
	}
	return strings.TrimSpace(getenv("TIDEWIRE_CONFIG"))
}
