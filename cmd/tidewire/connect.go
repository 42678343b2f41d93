package main

import (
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
	"github.com/tidewire/tidewire/broker/config"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
)

const defaultServer = "127.0.0.1:7420"

// connection is the flags of every verb that talks to a node.
type connection struct {
	app       *app
	server    string
	context   string
	certs     string
	tokenFile string
	zone      *pflag.Flag // --zone; nil if the command reads no records
	flag      *pflag.Flag // --server
	timeout   time.Duration

	readEntry func() (*contextEntry, error) // set by entry

	checked  bool   // check has succeeded
	proof    *proof // set once, by check; after that, any goroutine may read it
	cluster  string // id of the one that connect found; before, empty
	answered string // address of the node that connect found; before, empty
	reminded bool   // remind has spoken

	latest atomic.Pointer[client.Client] // what connect has returned last
}

func (a *app) connection(c *cobra.Command) *connection {
	cn := &connection{app: a}
	c.Flags().StringVar(&cn.server, "server", "", "`ADDRESS` of a node, or several with commas (see tidewire context --help)")
	c.Flags().StringVar(&cn.context, "context", "", "`NAME` of the context whose node to use")
	_ = c.RegisterFlagCompletionFunc("context", func(c *cobra.Command, _ []string, s string) ([]string, cobra.ShellCompDirective) { // fails for unknown flags alone
		return a.contextNames(c, nil, s)
	})
	c.Flags().StringVar(&cn.certs, "certs", "", "`DIR` with your certificates, for nodes with TLS (see tidewire context --help)")
	c.Flags().StringVar(&cn.tokenFile, "token-file", "", "`FILE` with your token, for nodes with TLS")
	cn.flag = c.Flags().Lookup("server")
	c.Flags().DurationVar(&cn.timeout, "timeout", 10*time.Second, "how long to wait for the node's answer")
	return cn
}

// address is where to connect to. Why there is none, check says.
func (cn *connection) address() string {
	address, _ := cn.target()
	return address
}

// target finds the address: the first that was given of --server, --context, TIDEWIRE_SERVER, TIDEWIRE_CONTEXT and
// the selected context. The file of contexts is read when one is needed.
func (cn *connection) target() (string, error) {
	if cn.flag.Changed {
		return cn.server, nil
	}
	if cn.context == "" {
		if address := cn.app.getenv("TIDEWIRE_SERVER"); address != "" {
			return address, nil
		}
	}
	e, err := cn.entry()
	if err != nil {
		return "", err
	}
	if e == nil {
		return defaultServer, nil
	}
	return e.Server, nil
}

// entry is the context that is named or selected, whether it is in force or not; nil if there is none. It is read only once, so
// that a command stays with its cluster when another terminal selects another context.
func (cn *connection) entry() (*contextEntry, error) {
	if cn.readEntry == nil {
		cn.readEntry = sync.OnceValues(cn.findEntry)
	}
	return cn.readEntry()
}

func (cn *connection) findEntry() (*contextEntry, error) {
	all, err := cn.app.contexts()
	if err != nil {
		return nil, err
	}
	name := cn.context
	if name == "" {
		name = cn.app.currentContext(all)
	}
	if name == "" {
		return nil, nil
	}
	return all.find(name)
}

// remind tells a person that TIDEWIRE_SERVER goes before the context that is selected, and leads elsewhere.
func (cn *connection) remind() {
	address := cn.app.getenv("TIDEWIRE_SERVER")
	if cn.reminded || !cn.app.terminal || cn.flag.Changed || cn.context != "" || address == "" {
		return
	}
	cn.reminded = true
	e, err := cn.entry()
	if err != nil || e == nil || slices.Equal(hostPorts(e.Server), hostPorts(address)) {
		return // a file of contexts that is not needed may be broken
	}
	fmt.Fprintf(cn.app.err, "talking to %s, which TIDEWIRE_SERVER says, and not to context %s (%s)\n", address, e.Name, e.Server)
}

// learn keeps the cluster's id, also in the protected context that led to it, unless that knows another: then it says so.
func (cn *connection) learn(cluster string) {
	if cn.cluster == cluster {
		return
	}
	cn.cluster = cluster
	if cn.flag.Changed || cn.context == "" && cn.app.getenv("TIDEWIRE_SERVER") != "" {
		return
	}
	switch e, err := cn.entry(); {
	case err != nil || e == nil || !e.Protected || e.Cluster == cn.cluster:
	case e.Cluster == "":
		cn.app.rememberCluster(e, cn.cluster)
	default:
		fmt.Fprintf(cn.app.err, "context %s leads to cluster %s, and protects %s, where it led first; "+
			"if that cluster is no more, remove the context and add it again\n", e.Name, cn.cluster, e.Cluster)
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

// check refuses an address that can be no node's, and certificates or a token that cannot be used. It reads these only once: a command may
// connect many times, and a pipe gives its token only once.
func (cn *connection) check() error {
	if cn.checked {
		return nil
	}
	bad := func(why string) error {
		return &problem.Error{ID: explain.BadAddress, What: why, Code: problem.ExitUsage}
	}
	address, err := cn.target()
	switch {
	case err != nil:
		return err
	case cn.flag.Changed && strings.TrimSpace(cn.server) == "":
		return bad("--server is empty")
	}
	if err := checkServers(address); err != nil {
		return bad(err.Error())
	}
	source := cn.proofSource(address)
	if cn.proof, err = source.open(); err != nil {
		return err
	}
	cn.checked = true
	if files := source.exposed(cn.proof); len(files) > 0 {
		for i := range files {
			files[i] = prose.QuoteArg(files[i])
		}
		fmt.Fprintf(cn.app.err, "note: every user of this machine can read your secrets: run `chmod go= %s`\n", strings.Join(files, " "))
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
			return fmt.Errorf("%s is no address of a node: leave out %s://", address, scheme)
		}
		if err := checkAddress(address); err != nil {
			return fmt.Errorf("%s is no address of a node: %w", address, err)
		}
	}
	return nil
}

// checkFlags is check, and also refuses a timeout that no request can meet.
func (cn *connection) checkFlags() error {
	if cn.timeout <= 0 {
		return &problem.Error{ID: explain.Usage, What: fmt.Sprintf("--timeout %v is not above 0", cn.timeout), Code: problem.ExitUsage}
	}
	return cn.check()
}

// connect finds the node, and says on stderr what becomes of the connection afterwards.
func (cn *connection) connect(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	c, err := cn.newClient(ctx, opts...)
	if err == nil {
		cn.latest.Store(c)
	}
	return c, err
}

// newClient is connect for a client that only tests the connection.
func (cn *connection) newClient(ctx context.Context, opts ...client.Option) (*client.Client, error) {
	if err := cn.checkFlags(); err != nil {
		return nil, err
	}
	zone, err := cn.readZone()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cn.timeout)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if addresses := hostPorts(cn.address()); len(addresses) == 1 {
		defer time.AfterFunc(silentAfter, func() {
			if said := cn.proof.httpOf(addresses[0], silentAfter); said != "" {
				giveUp(notANode(said))
			}
		}).Stop()
	}
	lost := time.Time{}
	opts = append([]client.Option{
		client.WithName("tidewire"),
		client.WithZone(zone),
		client.WithDialTimeout(cn.timeout),
		client.WithStateFunc(func(s client.State, err error) {
			switch s {
			case client.Disconnected:
				lost = time.Now()
				why := strings.TrimPrefix(reason(err), reason(client.ErrDisconnected)+": ")
				fmt.Fprintf(cn.app.err, "connection lost (%s); trying again\n", why)
			case client.Reconnected:
				fmt.Fprintf(cn.app.err, "connected again after %s\n", prose.Span(time.Since(lost)))
			}
		}),
	}, append(cn.proof.options(), opts...)...)
	cn.remind()
	c, err := client.Connect(ctx, cn.address(), opts...)
	if cause := context.Cause(ctx); errors.Is(cause, errNotANode) {
		err = cause
	}
	if err != nil {
		return nil, cn.notConnected(err)
	}
	found := c.Server()
	cn.answered = hostPorts(found.Address)[0]
	cn.learn(hex.EncodeToString(found.Cluster[:]))
	return c, nil
}

// candidates returns the addresses that the user gave, beginning with the one at which connect found a node. Those before it may be silent.
func (cn *connection) candidates() []string {
	addresses := hostPorts(cn.address())
	i := max(slices.Index(addresses, cn.answered), 0)
	return slices.Concat(addresses[i:], addresses[:i])
}

// silentAfter is how long a server says nothing before it is asked whether it is another kind of server.
const silentAfter = time.Second

// notConnected says why there is no connection. Of a peer that does not speak our protocol it finds out what it is.
func (cn *connection) notConnected(err error) error {
	p := &problem.Error{ID: explain.NotConnected, What: "no connection to " + cn.address(), Err: err}
	address, patience := hostPorts(cn.address())[0], min(cn.timeout, silentAfter)
	switch {
	case errors.Is(err, errNotANode):
		p.ID = explain.NotTidewire
	case errors.Is(err, client.ErrUnsupported):
		p.ID = explain.VersionGap
	case errors.Is(err, client.ErrAuth) && cn.proof == nil:
		p.Err, p.Todo = errWantsTLS, adviseProof()
	case errors.Is(err, client.ErrUntrusted):
	case errors.Is(err, client.ErrNoTLS):
		if (*proof)(nil).health(context.Background(), address, patience).err == nil {
			p.Err, p.Todo = errNoTLS, "give the address of a node with TLS, or leave out the certificates or token, which come from "+cn.proof.origin
		} else {
			p.ID, p.Err = explain.NotTidewire, notANode(saysOf(address, patience))
		}
	case otherProtocol(err):
		p.ID, p.Err = explain.NotTidewire, notANode(saysOf(address, patience)) // the code of err would say something else
		if cn.proof == nil && speaksTLS(address, patience) {
			p.ID, p.Err, p.Todo = explain.TLSOnPlain, errors.New("what answers there wants TLS"), adviseProof()
		} else if cn.proof.health(context.Background(), address, patience).err == nil {
			p.Err, p.Todo = errAdminPort, "give the address that its clients use: `listen` in its configuration, and not `admin.listen`. A command that needs both takes both, with a comma between them"
		}
	case errors.Is(err, context.DeadlineExceeded):
		if said := cn.proof.httpOf(address, patience); said != "" {
			p.ID, p.Err = explain.NotTidewire, notANode(said)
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

// httpOf is the first line that an HTTP server says that is no node; otherwise empty. Such a one says nothing to a client: it waits
// for the end of what it takes for a line. A node speaks HTTP too.
func (p *proof) httpOf(address string, patience time.Duration) string {
	said := saysOf(address, patience)
	if strings.HasPrefix(said, "HTTP/") && !strings.Contains(said, " 421 ") && errors.Is(p.health(context.Background(), address, patience).err, errNoHealth) {
		return said
	}
	return ""
}

// errAdminPort is why a client cannot use a node's admin.listen.
var errAdminPort = errors.New("that is a node's port for its admin API, metrics and health")

// errNotANode is what an address unwraps to at which something else answers.
var errNotANode = errors.New("what answers there is not a Tidewire node")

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

// trouble is what a node's health says of why nothing can be stored: its disk has no room, or there is no leader. If the nodes are
// ready, it is the outage that they find. It is nil if all is well, or nobody answers.
func (cn *connection) trouble() error {
	for _, address := range hostPorts(cn.address()) {
		checks := cn.proof.health(context.Background(), address, min(cn.timeout, silentAfter)).Checks
		for _, name := range []string{"disk", "catalog", "partitions"} {
			if i := slices.IndexFunc(checks, func(c checkJSON) bool { return c.Name == name && !c.OK }); i >= 0 {
				return &troubleError{name, checks[i].Reason}
			}
		}
	}
	return cn.outage()
}

// blamed says what keeps the node from storing anything if err says only that there was no answer, or that the node has no room.
func (cn *connection) blamed(err error) error {
	noAnswer := errors.Is(err, errNoAck) || errors.Is(err, bench.ErrNoAnswer)
	if !noAnswer && !errors.Is(err, client.ErrOverloaded) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	why := cn.trouble()
	if c := cn.latest.Load(); why == nil && c != nil {
		why = c.Unreachable()
	}
	if why == nil {
		why = cn.slowed()
	}
	switch {
	case why == nil:
		return err
	case noAnswer:
		return fmt.Errorf("%w: %w", err, why)
	default:
		return why
	}
}

// request bounds one request to the node.
func (cn *connection) request(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, cn.timeout)
}

// call connects, makes one request and disconnects.
func (cn *connection) call(ctx context.Context, f func(ctx context.Context, c *client.Client) error) error {
	c, err := cn.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := cn.request(ctx)
	defer cancel()
	return f(ctx, c)
}

// interruptible gives a context that ends with the first Ctrl-C or SIGTERM; the second one ends the
// process as it would have without us.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}
