package cli

import (
	"cmp"
	"context"
	"crypto/tls"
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

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const DefaultServer = "127.0.0.1:7420"

// Connection is the flags of every verb that talks to a node.
type Connection struct {
	App        *App
	Server     string
	Context    string
	Certs      string
	TokenFile  string
	CA         string
	Anonymous  bool        // use TLS, and no token
	Side       string      // begins the names of the flags for Certs, TokenFile and CA, if a command has a second connection
	Zone       *pflag.Flag // --zone; nil if the command reads no records
	ServerFlag *pflag.Flag // --server
	Timeout    time.Duration

	flags     *pflag.FlagSet                // of the command
	readEntry func() (*ContextEntry, error) // set by entry

	checked  bool   // Check has succeeded
	Proof    *Proof // set once, by Check; after that, any goroutine may read it
	Cluster  string // id of the one that Connect found; before, empty
	answered string // address of the node that Connect found; before, empty
	reminded bool   // Remind has spoken

	latest atomic.Pointer[client.Client] // what Connect has returned last
}

func (a *App) Connection(c *cobra.Command) *Connection {
	cn := &Connection{App: a}
	c.Flags().StringVar(&cn.Server, "server", "", "`ADDRESS` of a node, or several with commas (see tidewire context --help)")
	c.Flags().StringVar(&cn.Context, "context", "", "`NAME` of the context whose node to use")
	a.CompleteFlag(c, "context", func(c *cobra.Command, _ []string, s string) ([]string, cobra.ShellCompDirective) {
		return a.ContextNames(c, nil, s)
	})
	c.Flags().StringVar(&cn.Certs, "certs", "", "`DIR` with your certificates, for nodes with TLS (see tidewire context --help)")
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

// Address is where to connect to. Why there is none, check says.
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

// entry is the context that is named or selected, whether it is in force or not; nil if there is none. It is read only once, so
// that a command stays with its cluster when another terminal selects another context.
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

// Remind tells a person that TIDEWIRE_SERVER goes before the context that is selected, and leads elsewhere.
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
	fmt.Fprintf(cn.App.Err, "talking to %s, which TIDEWIRE_SERVER says, and not to context %s (%s)\n", address, e.Name, e.Server)
}

// learn keeps the cluster's id, also in the protected context that led to it, unless that knows another: then it says so.
func (cn *Connection) learn(cluster string) {
	if cn.Cluster == cluster {
		return
	}
	cn.Cluster = cluster
	if cn.ServerFlag.Changed || cn.Context == "" && cn.App.Getenv("TIDEWIRE_SERVER") != "" {
		return
	}
	switch e, err := cn.entry(); {
	case err != nil || e == nil || !e.Protected || e.Cluster == cn.Cluster:
	case e.Cluster == "":
		cn.App.rememberCluster(e, cn.Cluster)
	default:
		fmt.Fprintf(cn.App.Err, "context %s points to cluster %s, and protects %s, to which it first pointed; "+
			"if that cluster is gone, remove the context and add it again\n", e.Name, cn.Cluster, e.Cluster)
	}
}

// checkAddress refuses what no node can listen on.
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

// Check refuses an address that can be no node's, and certificates or a token that cannot be used. It reads these only once: a command may
// connect many times, and a pipe gives its token only once.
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
		open = source.trust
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
		fmt.Fprintf(cn.App.Err, "note: every user of this machine can read your secrets: run `chmod go= %s`\n", strings.Join(files, " "))
	}
	return nil
}

// CheckAddress is Check without the certificates and the token.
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

// checkServers refuses addresses that can be no node's. The port may be left out.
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

// CheckFlags is Check, and also refuses a timeout that no request can meet.
func (cn *Connection) CheckFlags() error {
	if cn.Timeout <= 0 {
		return &problem.Error{ID: explain.Usage, What: fmt.Sprintf("--timeout %v is not above 0", cn.Timeout), Code: problem.ExitUsage}
	}
	return cn.Check()
}

// Connect finds the node, and says on stderr what becomes of the connection afterwards.
func (cn *Connection) Connect(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	c, err := cn.newClient(ctx, opts...)
	if err == nil {
		cn.latest.Store(c)
	}
	return c, err
}

// newClient is Connect for a client that only tests the connection.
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
		defer time.AfterFunc(silentAfter, func() {
			if said := cn.Proof.httpOf(addresses[0], silentAfter); said != "" {
				giveUp(notANode(said))
			}
		}).Stop()
	}
	lost := time.Time{}
	opts = append([]client.Option{
		client.WithName(cmp.Or(cn.App.agent, "tidewire")),
		client.WithZone(zone),
		client.WithFailFast(true),
		client.WithDialTimeout(cn.Timeout),
		client.WithStateFunc(func(s client.State, err error) {
			switch s {
			case client.Disconnected:
				lost = time.Now()
				why := prose.Unprefixed(errors.New(Reason(err)), Reason(client.ErrDisconnected))
				fmt.Fprintf(cn.App.Err, "connection lost (%s); trying again\n", why)
			case client.Reconnected:
				fmt.Fprintf(cn.App.Err, "connected again after %s\n", prose.Span(time.Since(lost)))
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
	cn.learn(hex.EncodeToString(found.Cluster[:]))
	return c, nil
}

// Candidates returns the addresses that the user gave, beginning with the one at which connect found a node. Those before it may be silent.
func (cn *Connection) Candidates() []string {
	addresses := HostPorts(cn.Address())
	i := max(slices.Index(addresses, cn.answered), 0)
	return slices.Concat(addresses[i:], addresses[:i])
}

// silentAfter is how long a server says nothing before a command asks whether it is another kind of server, or skips its address.
const silentAfter = time.Second

// notConnected says why there is no connection. Of a peer that does not speak our protocol it finds out what it is.
func (cn *Connection) notConnected(err error) error {
	p := &problem.Error{ID: explain.NotConnected, What: "no connection to " + cn.Address(), Err: err}
	address := HostPorts(cn.Address())[0]
	patience := min(cn.Timeout, silentAfter)
	switch {
	case errors.Is(err, errNotANode):
		p.ID = explain.NotTidewire
	case errors.Is(err, client.ErrUnsupported):
		p.ID = explain.VersionGap
	case errors.Is(err, client.ErrAuth) && cn.Proof == nil:
		p.Err = errWantsTLS
		p.Todo = adviseProof(cn.Side)
	case errors.Is(err, client.ErrAuth) && !cn.Proof.HasToken() && (cn.Proof.Certs == nil || cn.Proof.Certs.Leaf() == nil):
		p.Todo = fmt.Sprintf("run `tidewire login`, or give --%stoken-file FILE or a client certificate", cn.Side)
	case errors.Is(err, client.ErrUntrusted):
	case errors.Is(err, client.ErrNoTLS):
		if (*Proof)(nil).Health(context.Background(), address, patience).Err == nil {
			p.Err = errNoTLS
			p.Todo = "give the address of a node with TLS, or leave out the certificates or token, which come from " + cn.Proof.origin
		} else {
			p.ID = explain.NotTidewire
			p.Err = notANode(saysOf(address, patience))
		}
	case otherProtocol(err) && !allRefuse(HostPorts(cn.Address()), patience): // a node that is killed resets its connections too
		p.ID, p.Err = explain.NotTidewire, notANode(saysOf(address, patience)) // the code of err would say something else
		if cn.Proof == nil && speaksTLS(address, patience) {
			p.ID = explain.TLSOnPlain
			p.Err = errors.New("the server there requires TLS")
			p.Todo = adviseProof(cn.Side)
		} else if cn.Proof.Health(context.Background(), address, patience).Err == nil {
			p.Err = errAdminPort
			p.Todo = "give the address that its clients use: `listen` in its configuration, and not `admin.listen`. A command that needs both takes both, with a comma between them"
		}
	case errors.Is(err, context.DeadlineExceeded):
		if said := cn.Proof.httpOf(address, patience); said != "" {
			p.ID = explain.NotTidewire
			p.Err = notANode(said)
		}
	}
	return p
}

// otherProtocol reports whether the peer was reached, and answered the handshake with what is not of our protocol, or not at all.
func otherProtocol(err error) bool {
	if errors.Is(err, client.ErrMalformed) || errors.Is(err, client.ErrTooLarge) || errors.Is(err, syscall.ECONNRESET) {
		return true
	}
	_, said := errors.AsType[*client.Error](err)
	_, unreached := errors.AsType[*net.OpError](err)
	return !said && !unreached && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// allRefuse reports whether nothing listens at any of the addresses.
func allRefuse(addresses []string, patience time.Duration) bool {
	return !slices.ContainsFunc(addresses, func(address string) bool {
		c, err := net.DialTimeout("tcp", address, patience)
		if err == nil {
			c.Close()
		}
		return !errors.Is(err, syscall.ECONNREFUSED)
	})
}

// httpOf is the first line that an HTTP server says that is no node; otherwise empty. Such a one says nothing to a client: it waits
// for the end of what it takes for a line. A node speaks HTTP too.
func (p *Proof) httpOf(address string, patience time.Duration) string {
	said := saysOf(address, patience)
	if strings.HasPrefix(said, "HTTP/") && !strings.Contains(said, " 421 ") && errors.Is(p.Health(context.Background(), address, patience).Err, errNoHealth) {
		return said
	}
	return ""
}

// errAdminPort is why a client cannot use a node's admin.listen.
var errAdminPort = errors.New("that is a node's port for its admin API, metrics and health")

// errNotANode is what an address unwraps to at which something else answers.
var errNotANode = errors.New("the server there is not a Tidewire node")

func notANode(said string) error {
	if said == "" {
		return errNotANode
	}
	return fmt.Errorf("%w: it says %q", errNotANode, said)
}

// saysOf is the first line of what a server says by itself or to a line of HTTP; empty if it is no text.
func saysOf(address string, patience time.Duration) string {
	c, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		return ""
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	_, _ = c.Write([]byte("HEAD / HTTP/1.0\r\n\r\n")) // who has closed already may have spoken
	b := make([]byte, 64)
	n, _ := c.Read(b)
	line, _, _ := strings.Cut(string(b[:n]), "\n")
	line = strings.TrimSpace(line)
	if strings.ContainsFunc(line, func(r rune) bool { return r < ' ' || r > '~' }) {
		return ""
	}
	return line
}

// speaksTLS finds out whether a server answers a TLS handshake, with whatever certificate.
func speaksTLS(address string, patience time.Duration) bool {
	d := &tls.Dialer{NetDialer: &net.Dialer{Timeout: patience}, Config: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // nothing is sent
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", address)
	if err == nil {
		return c.Close() == nil
	}
	_, alert := errors.AsType[tls.AlertError](err)
	return alert || strings.Contains(err.Error(), "remote error: tls:")
}

// troubleError is a check of a node's health that fails.
type troubleError struct{ check, reason string }

func (e *troubleError) Error() string { return e.reason }

// Trouble is what a node's health says of why nothing can be stored: its disk has no room, or there is no leader. If the nodes are
// ready, it is the outage that they find. It is nil if all is well, or nobody answers.
func (cn *Connection) Trouble() error {
	for _, address := range HostPorts(cn.Address()) {
		checks := cn.Proof.Health(context.Background(), address, min(cn.Timeout, silentAfter)).Checks
		for _, name := range []string{"disk", "catalog", "partitions"} {
			if i := slices.IndexFunc(checks, func(c CheckJSON) bool { return c.Name == name && !c.OK }); i >= 0 {
				return &troubleError{name, checks[i].Reason}
			}
		}
	}
	return cn.outage()
}

// WithTrouble adds what Trouble finds to the text of an unknown outcome that names no cause. Its number stays.
func (cn *Connection) WithTrouble(err error) error {
	told, ok := errors.AsType[*client.Error](err)
	if !ok || told.Code != wire.CodeUnknownOutcome || told.Detail != "" {
		return err
	}
	why := cn.Trouble()
	if why == nil {
		return err
	}
	told = new(*told)
	told.Message = Reason(err) + "\n" + why.Error()
	told.Err = nil
	return told
}

// Blamed says what keeps the node from storing anything if err says only that there was no answer, or that the node has no room.
func (cn *Connection) Blamed(err error) error {
	noAnswer := errors.Is(err, ErrNoAck) || errors.Is(err, bench.ErrNoAnswer)
	if !noAnswer && !errors.Is(err, client.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if told := refusalIn(err); told != nil && told.Detail == wire.DetailDiskFull {
		return &reworded{&troubleError{"disk", Reason(err)}, err}
	}
	why := cn.Trouble()
	if c := cn.latest.Load(); why == nil && c != nil {
		why = c.Unreachable()
	}
	if why == nil {
		why = cn.Slowed()
	}
	switch {
	case why == nil:
		return err
	case noAnswer:
		return fmt.Errorf("%w: %w", err, why)
	default:
		return &reworded{why, err}
	}
}

// Request bounds one request to the node.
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

// Interruptible gives a context that ends with the first Ctrl-C or SIGTERM; the second one ends the
// process as it would have without us.
func Interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// WarnUnreachable says why the figures of some partitions are missing, if the client cannot reach their leader.
func (a *App) WarnUnreachable(cl *client.Client) {
	if err := cl.Unreachable(); err != nil {
		fmt.Fprintln(a.Err, "warning:", err)
	}
}

// PassWarning shows the warning in a node's answer, if it has one.
func (a *App) PassWarning(text string) {
	if text != "" {
		fmt.Fprintln(a.Err, "warning:", prose.Printable(text))
	}
}

// WatchLeaders tells the user while a leader stays out of reach, or refuses the token. A reader continues without its partitions meanwhile.
// unreachable is that method of the reader's client.
func (cn *Connection) WatchLeaders(unreachable func() error) (stop func()) {
	const warnAt = 2 // the first failure may be an election
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for failures, refused := 0, false; ; {
			select {
			case <-stopping:
				return
			case <-time.After(cn.Timeout / 2):
			}
			err := unreachable()
			if is := errors.Is(err, client.ErrAuth); is != refused { // another cause gets its own note
				refused = is
				failures = 0
			}
			if err == nil {
				if failures >= warnAt {
					fmt.Fprintln(cn.App.Err, "the wait for a leader has ended")
				}
				failures = 0
				continue
			}
			failures++
			if failures == warnAt && refused {
				fmt.Fprintf(cn.App.Err, "records are delayed until the nodes accept this client\n  why: %s\n  do:  %s\n", Reason(err), Advice(err))
			} else if failures == warnAt {
				fmt.Fprintf(cn.App.Err, "the records of some partitions may be delayed: %v\n", err)
			}
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}

// ReadingConnection is Connection for a command that reads records. It also has --zone.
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
