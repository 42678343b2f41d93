package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// ContextEntry gives a name to the addresses of one or several nodes of a cluster.
type ContextEntry struct {
	Name        string `json:"name" doc:"name of the context"`
	Server      string `json:"server" doc:"address of a node, or several separated by commas"`
	Description string `json:"description,omitempty" doc:"what the context is for"`
	Certs       string `json:"certs,omitempty" doc:"directory with the certificates that commands use for this context"`
	TokenFile   string `json:"token_file,omitempty" doc:"file with the token that commands use for this context"`
	CA          string `json:"ca,omitempty" doc:"file with the CA of the nodes, for a JWT or a login"`
	Zone        string `json:"zone,omitempty" doc:"the zone from whose replicas commands read"`
	Protected   bool   `json:"protected,omitempty" doc:"commands ask for the stream's name before they remove data"`
	Cluster     string `json:"cluster,omitempty" doc:"id of the cluster that a protected context protects at all its addresses"`
}

// Contexts is the file of contexts, contexts.json in the user's directory of configuration.
type Contexts struct {
	Version  int            `json:"version"`
	Selected string         `json:"selected,omitempty"`
	Previous string         `json:"previous,omitempty"` // what `context -` goes back to
	Contexts []ContextEntry `json:"contexts"`

	path string
}

const contextsVersion = 1

var contextName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}$`)

// contextsPath returns XDG_CONFIG_HOME/tidewire/contexts.json, or that path in the system's default directory.
func (a *App) contextsPath() (string, error) {
	dir := a.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) { // the XDG specification says to ignore a relative path
		var err error
		dir, err = os.UserConfigDir()
		if err != nil {
			return "", &problem.Error{
				ID:   explain.ContextFile,
				What: "there is no directory for contexts",
				Err:  err,
				Todo: "set HOME or XDG_CONFIG_HOME",
			}
		}
	}
	return filepath.Join(dir, "tidewire", "contexts.json"), nil
}

// Contexts reads the file of contexts. If it does not exist, the result is empty.
func (a *App) Contexts() (*Contexts, error) {
	path, err := a.contextsPath()
	if err != nil {
		return nil, err
	}
	b, err := ReadText(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return &Contexts{Version: contextsVersion, Contexts: []ContextEntry{}, path: path}, nil
	}
	if err == nil {
		var all *Contexts
		all, err = parseContexts(b)
		if err == nil {
			all.path = path
			return all, nil
		}
	}
	return nil, &problem.Error{
		ID:   explain.ContextFile,
		What: "the contexts in " + path + " cannot be read",
		Err:  err,
		Todo: "fix the file by hand, or move it away and add the contexts again: no command changes an invalid file; " +
			"--server ADDRESS works without it",
	}
}

// ReadText reads a file that may have been edited by hand: also with a byte-order mark, or in UTF-16.
func ReadText(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	b, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), b)
	return b, err
}

func parseContexts(b []byte) (*Contexts, error) {
	all := &Contexts{}
	if err := StrictJSON(b, all); err != nil {
		what := err.Error()
		switch e, ok := errors.AsType[*json.SyntaxError](err); {
		case len(bytes.TrimSpace(b)) == 0:
			what = "it is empty"
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			what = "it is truncated"
		case ok:
			what = fmt.Sprintf("line %d: %v", 1+bytes.Count(b[:min(int(e.Offset), len(b))], []byte("\n")), e)
		}
		return nil, fmt.Errorf("it is not a valid context file: %s", what)
	}
	if all.Version != contextsVersion {
		return nil, fmt.Errorf("it has version %d, but this binary reads version %d", all.Version, contextsVersion)
	}
	seen := map[string]bool{}
	for i := range all.Contexts {
		e := &all.Contexts[i]
		if err := e.Check(); err != nil {
			return nil, err
		}
		if seen[e.Name] {
			return nil, fmt.Errorf("context %s appears twice", e.Name)
		}
		seen[e.Name] = true
	}
	all.Selected = all.Spelt(all.Selected)
	all.Previous = all.Spelt(all.Previous)
	return all, nil
}

// StrictJSON decodes one value and refuses fields that it does not know.
func StrictJSON(b []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if dec.More() {
		return errors.New("it has extra data after the JSON")
	}
	return nil
}

// Check validates the context's name, addresses, zone and paths.
func (e *ContextEntry) Check() error {
	if !contextName.MatchString(e.Name) {
		return fmt.Errorf("%q is not a valid context name: use 1 to 64 of A-Z a-z 0-9 _ . -, "+
			"and do not begin with a dot or dash", e.Name)
	}
	if err := errors.Join(checkServers(e.Server), catalog.ValidZone(e.Zone)); err != nil {
		return fmt.Errorf("context %s: %w", e.Name, err)
	}
	for _, path := range []string{e.Certs, e.TokenFile, e.CA} {
		if path != "" && !filepath.IsAbs(path) {
			return fmt.Errorf("context %s: %s is not an absolute path, so it would depend on the current directory",
				e.Name, path)
		}
	}
	return nil
}

// ChangeContexts calls f to change the contexts, and then replaces the file. It holds a lock, so that two processes do
// not overwrite each other's changes.
func (a *App) ChangeContexts(f func(*Contexts) error) error {
	path, err := a.contextsPath()
	if err != nil {
		return err
	}
	unlock, err := lockFile(path)
	if err != nil {
		return &problem.Error{ID: explain.ContextFile, What: "the contexts in " + path + " cannot be changed", Err: err}
	}
	defer unlock()
	all, err := a.Contexts()
	if err != nil {
		return err
	}
	before := slices.Clone(all.Contexts)
	if err := f(all); err != nil {
		return err
	}
	if err := replaceJSON(all.path, all); err != nil {
		return &problem.Error{ID: explain.ContextFile, What: "the contexts in " + path + " were not written", Err: err}
	}
	for i := range before { // a login belongs to the name and the addresses of its context
		old := a.LoginOf(&before[i])
		now := all.Index(before[i].Name)
		if now >= 0 && *a.LoginOf(&all.Contexts[now]) == *old {
			continue
		}
		if err := old.Remove(); err != nil {
			fmt.Fprintf(a.Err, "warning: the tokens for %s were not deleted: %v\n", old.For, err)
		}
	}
	return nil
}

// lockFile waits for an exclusive lock on path. It locks a separate file, because replaceJSON replaces the one at
// path.
func lockFile(path string) (unlock func(), err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return func() { _ = lock.Close() }, nil // closing releases the lock
}

// replaceJSON replaces a file atomically and durably, with one that only the user can read.
func replaceJSON(path string, value any) (err error) {
	var b bytes.Buffer
	if err := WriteJSON(&b, value); err != nil {
		return err
	}
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, strings.TrimSuffix(filepath.Base(path), ".json")+"-*.tmp") // mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	_, err = f.Write(b.Bytes())
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err != nil {
		return err
	}
	err = os.Rename(f.Name(), path)
	if err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Find returns the context that name means (see Spelt), or an error for the user.
func (all *Contexts) Find(name string) (*ContextEntry, error) {
	if i := all.Index(all.Spelt(name)); i >= 0 {
		return &all.Contexts[i], nil
	}
	p := &problem.Error{
		ID:   explain.UnknownContext,
		What: fmt.Sprintf("there is no context %q", name),
		Code: problem.ExitUsage,
	}
	if near := prose.Nearest(name, all.names()); near != "" {
		p.Todo = "did you mean " + near + "? `tidewire context ls` lists them"
	}
	return nil, p
}

// Index returns the position of the context with exactly this name, or -1.
func (all *Contexts) Index(name string) int {
	return slices.IndexFunc(all.Contexts, func(e ContextEntry) bool { return e.Name == name })
}

// Spelt returns the exact name of the context that name means. That is the context with this name, or else the only one
// whose name differs just in case or in surrounding space. If there is none, spelt returns name.
func (all *Contexts) Spelt(name string) string {
	if all.Index(name) >= 0 {
		return name
	}
	like := slices.DeleteFunc(all.names(), func(other string) bool {
		return !strings.EqualFold(other, strings.TrimSpace(name))
	})
	if len(like) == 1 {
		return like[0]
	}
	return name
}

func (all *Contexts) names() (out []string) {
	for i := range all.Contexts {
		out = append(out, all.Contexts[i].Name)
	}
	return out
}

// Choose makes name the selected context.
func (all *Contexts) Choose(name string) {
	if name != all.Selected {
		all.Selected, all.Previous = name, all.Selected
	}
}

// protects returns the name of a protected context that has one of the addresses or the cluster, or "" if there is
// none. cluster is empty if it is not known.
func (all *Contexts) protects(ctx context.Context, addresses, cluster string) string {
	var mine []string
	for i := range all.Contexts {
		e := &all.Contexts[i]
		if !e.Protected {
			continue
		}
		if cluster != "" && e.Cluster == cluster {
			return e.Name
		}
		if mine == nil {
			mine = withResolvedIPs(ctx, addresses)
		}
		if slices.ContainsFunc(withResolvedIPs(ctx, e.Server), func(s string) bool { return slices.Contains(mine, s) }) {
			return e.Name
		}
	}
	return ""
}

// resolveTimeout limits the DNS lookups for comparing addresses.
const resolveTimeout = 2 * time.Second

// withResolvedIPs returns the normalized addresses, and also the IP addresses of their hosts. So localhost:7420
// matches 127.0.0.1:7420.
func withResolvedIPs(ctx context.Context, addresses string) []string {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	out := HostPorts(addresses)
	for _, address := range slices.Clone(out) {
		host, port, _ := net.SplitHostPort(address) // HostPorts joined it
		if net.ParseIP(host) != nil {
			continue
		}
		ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // unknown: then its name alone is compared
		for _, ip := range ips {
			out = append(out, net.JoinHostPort(ip.Unmap().String(), port))
		}
	}
	return out
}

// HostPorts splits a comma-separated list, and normalizes each address to a lower-case HOST:PORT, with the default
// port if it has none.
func HostPorts(addresses string) (out []string) {
	_, defaultPort, _ := net.SplitHostPort(DefaultServer)
	for address := range strings.SplitSeq(strings.ToLower(addresses), ",") {
		address = strings.TrimSpace(address)
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			host, port = strings.Trim(address, "[]"), defaultPort
		}
		if ip, err := netip.ParseAddr(host); err == nil {
			host = ip.Unmap().String()
		}
		out = append(out, net.JoinHostPort(host, port))
	}
	return out
}

// ContextNames completes the first argument with the names of the contexts.
func (a *App) ContextNames(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	all, err := a.Contexts()
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return all.names(), cobra.ShellCompDirectiveNoFileComp
}

// rememberCluster stores the id of the cluster in the context, unless the context has changed or already has an id. It
// ignores write errors, because the next command tries again.
func (a *App) rememberCluster(of *ContextEntry, cluster string) {
	_ = a.ChangeContexts(func(all *Contexts) error {
		if i := all.Index(of.Name); i >= 0 && all.Contexts[i].Server == of.Server && all.Contexts[i].Cluster == "" {
			all.Contexts[i].Cluster = cluster
		}
		return nil
	})
}

// CurrentContext returns the context that commands use without --context: that of TIDEWIRE_CONTEXT, or else the
// selected one.
func (a *App) CurrentContext(all *Contexts) string {
	if name := a.Getenv("TIDEWIRE_CONTEXT"); name != "" {
		return all.Spelt(name)
	}
	return all.Selected
}

// Merge copies those fields of with into e whose flags the user has given.
func (e *ContextEntry) Merge(given func(string) bool, with *ContextEntry) {
	if given("server") {
		e.Server = with.Server
	}
	if given("certs") {
		e.Certs = with.Certs
	}
	if given("token-file") {
		e.TokenFile = with.TokenFile
	}
	if given("ca") {
		e.CA = with.CA
	}
	if given("zone") {
		e.Zone = with.Zone
	}
	if given("description") {
		e.Description = with.Description
	}
	if given("protected") {
		e.Protected = with.Protected
	}
}

// Absolute makes the paths of flags independent of the current directory.
func (e *ContextEntry) Absolute() error {
	for _, path := range []*string{&e.Certs, &e.TokenFile, &e.CA} {
		if *path == "" {
			continue
		}
		given, err := config.ParsePath(*path)
		if err == nil {
			*path, err = filepath.Abs(given)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
