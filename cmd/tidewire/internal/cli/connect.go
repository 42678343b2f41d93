package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// DefaultServer is the address that a command uses if no flag, variable or context names one.
const DefaultServer = "127.0.0.1:7420"

// Connection has the flags with which a command finds a node and authenticates, and what it has learned about the
// cluster.
type Connection struct {
	App        *App
	Server     string
	Context    string
	Certs      string
	TokenFile  string
	CA         string
	Anonymous  bool        // use TLS, and no token
	Side       string      // a prefix for the flags of Certs, TokenFile and CA, such as "from-" for a second connection
	Zone       *pflag.Flag // --zone; nil if the command reads no records
	ServerFlag *pflag.Flag // --server
	Timeout    time.Duration

	flags     *pflag.FlagSet                // of the command
	readEntry func() (*ContextEntry, error) // set by entry

	checked  bool   // Check has succeeded
	Proof    *Proof // the credentials; set once, by Check, and then any goroutine may read it
	Cluster  string // the id of the cluster that Connect has found; empty until then
	answered string // the address of the node that Connect has found; empty until then
	reminded bool   // Remind has run

	latest atomic.Pointer[client.Client] // the last result of Connect
}

// Connection adds the flags for connecting to a node to c, and returns the Connection that holds their values.
func (a *App) Connection(c *cobra.Command) *Connection {
	cn := &Connection{App: a}
	c.Flags().StringVar(&cn.Server, "server", "",
		"`ADDRESS` of a node, or several with commas (see tidewire context --help)")
	c.Flags().StringVar(&cn.Context, "context", "", "`NAME` of the context whose node to use")
	a.CompleteFlag(c, "context", func(c *cobra.Command, _ []string, s string) ([]string, cobra.ShellCompDirective) {
		return a.ContextNames(c, nil, s)
	})
	c.Flags().StringVar(&cn.Certs, "certs", "",
		"`DIR` with your certificates, for nodes with TLS (see tidewire context --help)")
	c.Flags().StringVar(&cn.TokenFile, "token-file", "", "`FILE` with your token or JWT, for nodes with TLS")
	c.Flags().StringVar(&cn.CA, "ca", "", "`FILE` with the CA of the nodes, for a JWT or a login")
	cn.ServerFlag = c.Flags().Lookup("server")
	c.Flags().DurationVar(&cn.Timeout, "timeout", 10*time.Second, "how long to wait for the node's answer")
	cn.flags = c.Flags()
	if a.outer != nil {
		cn.inherit(a.outer)
	}
	return cn
}

// Address returns the address to connect to, or several with commas. If it is empty, Check says why.
func (cn *Connection) Address() string {
	address, _ := cn.target()
	return address
}

// target finds the address: the first that was given of --server, --context, TIDEWIRE_SERVER, TIDEWIRE_CONTEXT and
// the selected context. The file of contexts is read when one is needed.
func (cn *Connection) target() (string, error) {
	if cn.ServerFlag.Changed {
		return cn.Server, nil
	}
	if cn.Context == "" {
		if address := cn.App.Getenv("TIDEWIRE_SERVER"); address != "" {
			return address, nil
		}
	}
	e, err := cn.entry()
	if err != nil {
		return "", err
	}
	if e == nil {
		return DefaultServer, nil
	}
	return e.Server, nil
}

// entry returns the named or selected context, even if --server overrides it, or nil if there is none. It reads the
// context only once, so that a command stays with its cluster when another terminal selects another context.
func (cn *Connection) entry() (*ContextEntry, error) {
	if cn.readEntry == nil {
		cn.readEntry = sync.OnceValues(cn.findEntry)
	}
	return cn.readEntry()
}

func (cn *Connection) findEntry() (*ContextEntry, error) {
	all, err := cn.App.Contexts()
	if err != nil {
		return nil, err
	}
	name := cn.Context
	if name == "" {
		name = cn.App.CurrentContext(all)
	}
	if name == "" {
		return nil, nil
	}
	return all.Find(name)
}

// Remind tells a user at a terminal, once, if TIDEWIRE_SERVER overrides the selected context with another address.
func (cn *Connection) Remind() {
	address := cn.App.Getenv("TIDEWIRE_SERVER")
	if cn.reminded || !cn.App.Terminal || cn.ServerFlag.Changed || cn.Context != "" || address == "" {
		return
	}
	cn.reminded = true
	e, err := cn.entry()
	if err != nil || e == nil || slices.Equal(HostPorts(e.Server), HostPorts(address)) {
		return // a file of contexts that is not needed may be broken
	}
	fmt.Fprintf(cn.App.Err, "talking to %s, which TIDEWIRE_SERVER says, and not to context %s (%s)\n",
		address, e.Name, e.Server)
}

// setCluster notes the id of the cluster that has answered. If a protected context has led there, it stores the id
// in that context, or warns if the context has another id.
func (cn *Connection) setCluster(cluster string) {
	if cn.Cluster == cluster {
		return
	}
	cn.Cluster = cluster
	serverFromEnvironment := cn.Context == "" && cn.App.Getenv("TIDEWIRE_SERVER") != ""
	if cn.ServerFlag.Changed || serverFromEnvironment { // no context has led here
		return
	}
	switch e, err := cn.entry(); {
	case err != nil || e == nil || !e.Protected || e.Cluster == cn.Cluster: // nothing to do
	case e.Cluster == "":
		cn.App.rememberCluster(e, cn.Cluster)
	default:
		fmt.Fprintf(cn.App.Err, "context %s points to cluster %s, and protects %s, to which it first pointed; "+
			"if that cluster is gone, remove the context and add it again\n", e.Name, cn.Cluster, e.Cluster)
	}
}

// checkAddress refuses a HOST:PORT that is malformed, or whose port is too high.
func checkAddress(address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	if n, err := strconv.ParseUint(port, 10, 64); err == nil && n > 65535 {
		return fmt.Errorf("port %s is not 1 to 65535", port)
	}
	return nil
}

// Check validates the address, and loads the certificates or the token. It does so only once, because a command may
// connect many times, and a token from a pipe can be read only once.
func (cn *Connection) Check() error {
	if cn.checked {
		return nil
	}
	err := cn.CheckAddress()
	if err != nil {
		return err
	}
	source := cn.ProofSource(cn.Address())
	open := source.Open
	if cn.Anonymous {
		open = source.openTLS
	}
	cn.Proof, err = open()
	if err != nil {
		return err
	}
	cn.Proof.warnOfFailures(cn.App.Err)
	cn.checked = true
	if files := source.exposed(cn.Proof); len(files) > 0 {
		for i := range files {
			files[i] = prose.QuoteArg(files[i])
		}
		fmt.Fprintf(cn.App.Err, "note: every user of this machine can read your secrets: run `chmod go= %s`\n",
			strings.Join(files, " "))
	}
	return nil
}

// CheckAddress validates the address, without loading any credentials.
func (cn *Connection) CheckAddress() error {
	bad := func(why string) error {
		return &problem.Error{ID: explain.BadAddress, What: why, Code: problem.ExitUsage}
	}
	address, err := cn.target()
	switch {
	case err != nil:
		return err
	case cn.ServerFlag.Changed && strings.TrimSpace(cn.Server) == "":
		return bad("--server is empty")
	}
	if err := checkServers(address); err != nil {
		return bad(err.Error())
	}
	return nil
}

// checkServers validates a comma-separated list of addresses. The port may be left out.
func checkServers(addresses string) error {
	if _, err := config.ParseText(addresses); err != nil {
		return fmt.Errorf("the address %w", err)
	}
	for address := range strings.SplitSeq(addresses, ",") {
		address = strings.TrimSpace(address)
		if address == "" {
			return errors.New("an address is empty")
		}
		if !strings.Contains(address, ":") || strings.HasSuffix(address, "]") || net.ParseIP(address) != nil {
			continue
		}
		if scheme, _, ok := strings.Cut(address, "://"); ok {
			return fmt.Errorf("%s is not a node address: leave out %s://", address, scheme)
		}
		if err := checkAddress(address); err != nil {
			return fmt.Errorf("%s is not a node address: %w", address, err)
		}
	}
	return nil
}

// CheckFlags validates --timeout, and then calls Check.
func (cn *Connection) CheckFlags() error {
	if cn.Timeout <= 0 {
		return &problem.Error{
			ID:   explain.Usage,
			What: fmt.Sprintf("--timeout %v is not above 0", cn.Timeout),
			Code: problem.ExitUsage,
		}
	}
	return cn.Check()
}

// Connect connects to a node. The client prints to stderr when it loses and regains the connection.
func (cn *Connection) Connect(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	c, err := cn.newClient(ctx, opts...)
	if err == nil {
		cn.latest.Store(c)
	}
	return c, err
}

// newClient connects, with retries after transient errors. Unlike Connect, it does not store the client in cn.latest.
func (cn *Connection) newClient(ctx context.Context, opts ...client.Option) (c *client.Client, err error) {
	if err := cn.CheckFlags(); err != nil {
		return nil, err
	}
	ctx, cancel := cn.Request(ctx)
	defer cancel()
	err = cn.whileTransient(ctx, func() (err error) {
		c, err = cn.connectOnce(ctx, opts...)
		return err
	})
	return c, err
}

// connectOnce makes one attempt to connect. If a single address stays silent, it checks whether that is an HTTP
// server, and then fails early.
func (cn *Connection) connectOnce(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	zone, err := cn.readZone()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cn.Timeout)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if addresses := HostPorts(cn.Address()); len(addresses) == 1 {
		probe := time.AfterFunc(silentAfter, func() {
			if statusLine := cn.Proof.foreignHTTPStatus(addresses[0], silentAfter); statusLine != "" {
				giveUp(notANode(statusLine))
			}
		})
		defer probe.Stop()
	}
	lostAt := time.Time{}
	opts = append([]client.Option{
		client.WithName(cmp.Or(cn.App.agent, "tidewire")),
		client.WithZone(zone),
		client.WithFailFast(true),
		client.WithDialTimeout(cn.Timeout),
		client.WithStateFunc(func(s client.State, err error) {
			switch s {
			case client.Disconnected:
				lostAt = time.Now()
				why := prose.Unprefixed(errors.New(Reason(err)), Reason(client.ErrDisconnected))
				fmt.Fprintf(cn.App.Err, "connection lost (%s); trying again\n", why)
			case client.Reconnected:
				fmt.Fprintf(cn.App.Err, "connected again after %s\n", prose.Span(time.Since(lostAt)))
			}
		}),
	}, append(cn.Proof.Options(), opts...)...)
	cn.Remind()
	addresses := cn.Address()
	if cn.answered != "" { // a command that connects again does not wait again for a silent address
		addresses = strings.Join(cn.Candidates(), ",")
	}
	c, err := client.Connect(ctx, addresses, opts...)
	if cause := context.Cause(ctx); errors.Is(cause, errNotANode) {
		err = cause
	}
	if err != nil {
		return nil, cn.notConnected(err)
	}
	if cn.Proof != nil {
		cn.Proof.accepted.Store(true)
	}
	found := c.Server()
	cn.answered = HostPorts(found.Address)[0]
	cn.setCluster(hex.EncodeToString(found.Cluster[:]))
	return c, nil
}

// Candidates returns the addresses that the user gave, beginning with the one at which Connect has found a node.
// The ones before that may not answer.
func (cn *Connection) Candidates() []string {
	addresses := HostPorts(cn.Address())
	i := max(slices.Index(addresses, cn.answered), 0)
	return slices.Concat(addresses[i:], addresses[:i])
}

// silentAfter is how long a command waits for a server before it checks whether that is another kind of server, or
// skips its address.
const silentAfter = time.Second

// Request returns a context for one request, which ends after --timeout.
func (cn *Connection) Request(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, cn.Timeout)
}

// Call connects, makes one request and disconnects.
func (cn *Connection) Call(ctx context.Context, f func(ctx context.Context, c *client.Client) error) error {
	c, err := cn.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := cn.Request(ctx)
	defer cancel()
	return f(ctx, c)
}

// Interruptible returns a context that ends with the first Ctrl-C or SIGTERM. A second signal kills the process.
func Interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// PassWarning shows the warning in a node's answer, if it has one.
func (a *App) PassWarning(text string) {
	if text != "" {
		fmt.Fprintln(a.Err, "warning:", prose.Printable(text))
	}
}

// ReadingConnection does what App.Connection does, and also adds --zone, for a command that reads records.
func (a *App) ReadingConnection(c *cobra.Command) *Connection {
	cn := a.Connection(c)
	c.Flags().String("zone", "", "`NAME` of your zone, to read from a replica there (see tidewire context --help)")
	a.CompleteFlag(c, "zone", cobra.NoFileCompletions)
	cn.Zone = c.Flags().Lookup("zone")
	return cn
}

// readZone returns the first that is given of --zone, TIDEWIRE_ZONE and the zone of the context in use.
func (cn *Connection) readZone() (string, error) {
	if cn.Zone == nil {
		return "", nil
	}
	zone, origin := cn.App.Getenv("TIDEWIRE_ZONE"), "TIDEWIRE_ZONE"
	if cn.Zone.Changed {
		zone, origin = cn.Zone.Value.String(), "--zone"
	} else if e, _ := cn.entry(); zone == "" && e != nil && e.Server == cn.Address() { // Check reports a bad context
		return e.Zone, nil
	}
	if err := catalog.ValidZone(zone); err != nil {
		return "", &problem.Error{ID: explain.Usage, What: origin + " is wrong", Err: err, Code: problem.ExitUsage}
	}
	return zone, nil
}
