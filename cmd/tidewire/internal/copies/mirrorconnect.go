package copies

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// mirrorSides has the flags that name the source and the target of a mirror, and the connections to them.
type mirrorSides struct {
	target       *cli.Connection
	source       *cli.Connection // nil unless the source is a Tidewire cluster
	standbyFlags standbyFlags

	from, to, toNATS, oversize           string
	fromCerts, fromTokenFile, fromCA     string
	natsCreds, natsCA, natsCert, natsKey string
	kafka                                kafkaFlags
	noConsumers                          bool

	closers []func()
}

func newMirrorSides(a *cli.App, c *cobra.Command) *mirrorSides {
	s := &mirrorSides{target: a.ReadingConnection(c)}
	f := c.Flags()
	f.StringVar(&s.from, "from", "", "the `SOURCE`: a kafka://, nats:// or tls:// URL, a context, or the address of a node")
	f.StringVar(&s.to, "to", "", "the `TARGET`: a context, or the address of a node; default: as for other commands")
	f.StringVar(&s.toNATS, "to-nats", "", "`ADDRESS` at which the target serves NATS clients, to create their consumers")
	f.BoolVar(&s.noConsumers, "no-consumers", false, "copy no consumers")
	f.StringVar(&s.oversize, "oversize", "", "save records that no stream can store, such as those above 16 MiB, "+
		"in `DIR`, and continue")
	f.StringVar(&s.fromCerts, "from-certs", "", "`DIR` with your certificates for a Tidewire source")
	f.StringVar(&s.fromTokenFile, "from-token-file", "", "`FILE` with your token for a Tidewire source")
	f.StringVar(&s.fromCA, "from-ca", "", "`FILE` with the CA of a Tidewire source, for a JWT")
	f.StringVar(&s.natsCreds, "nats-creds", "", "credentials `FILE` for a NATS source; default: NATS_CREDS")
	f.StringVar(&s.natsCA, "nats-ca", "", "`FILE` with the CA of a NATS source; default: NATS_CA, or those of this machine")
	f.StringVar(&s.natsCert, "nats-cert", "", "`FILE` with your certificate for a NATS source; default: NATS_CERT")
	f.StringVar(&s.natsKey, "nats-key", "", "`FILE` with the key of that certificate; default: NATS_KEY")
	s.kafka.add(f)
	s.standbyFlags.add(c)
	c.MarkFlagsMutuallyExclusive("to", "server", "context")
	for _, name := range []string{"from", "to"} {
		a.CompleteFlag(c, name, func(c *cobra.Command, _ []string, s string) ([]string, cobra.ShellCompDirective) {
			return a.ContextNames(c, nil, s)
		})
	}
	return s
}

func (s *mirrorSides) close() {
	for _, f := range slices.Backward(s.closers) {
		f()
	}
}

// setDestination points cn at the context named to if there is one, and otherwise at to as an address.
func setDestination(cn *cli.Connection, to string) error {
	all, err := cn.App.Contexts()
	if err != nil {
		return err
	}
	if all.Index(all.Spelt(to)) >= 0 {
		cn.Context = to
	} else {
		cn.Server = to
		cn.ServerFlag = &pflag.Flag{Changed: true}
	}
	return nil
}

// openTarget connects to the target, and returns a Mirror that has no source yet.
func (s *mirrorSides) openTarget(
	c *cobra.Command, ctx context.Context, stream string, note func(string),
) (*mirror.Mirror, error) {
	name := stream
	if !strings.HasPrefix(s.from, "kafka") {
		name = importnames.StreamName(stream)
	}
	if err := wire.ValidStreamName(name); err != nil {
		return nil, cli.Usage(c, err)
	}
	target, err := s.targetCluster(c, ctx)
	if err != nil {
		return nil, err
	}
	m := &mirror.Mirror{
		Name:          name,
		NATSName:      stream,
		Target:        target,
		TargetAddress: s.target.Address(),
		SkipConsumers: s.noConsumers,
		Note:          note,
	}
	if s.oversize != "" {
		m.Oversize, err = openStore(c, s.oversize)
		if err != nil {
			return nil, err
		}
	}
	if name != stream {
		note("only NATS allows the name of this stream, so all other clients and commands call it " + name)
	}
	if s.toNATS == "" || s.noConsumers {
		return m, nil
	}
	options := natsOptions(s.target.Proof, s.target.Timeout)
	m.TargetNATS, err = mirror.DialJetStream(s.toNATS, s.target.Timeout, options...)
	if err != nil {
		return nil, &problem.Error{ID: explain.NotConnected, What: "no connection to " + withoutSecrets(s.toNATS), Err: err,
			Todo: "give as --to-nats the address that the setting nats.listen has on a node of the target"}
	}
	s.closers = append(s.closers, m.TargetNATS.Close)
	return m, nil
}

func (s *mirrorSides) targetCluster(c *cobra.Command, ctx context.Context) (mirror.Cluster, error) {
	if strings.Contains(s.to, "://") {
		return mirror.Cluster{}, cli.Usage(c, errors.New("--to is a context or the address of a Tidewire node, "+
			"and no URL: give its NATS address as --to-nats"))
	}
	if s.to != "" {
		if err := setDestination(s.target, s.to); err != nil {
			return mirror.Cluster{}, err
		}
	}
	return s.cluster(ctx, s.target)
}

func (s *mirrorSides) sourceCluster(ctx context.Context) (mirror.Cluster, error) {
	s.source = &cli.Connection{
		App:        s.target.App,
		Certs:      s.fromCerts,
		TokenFile:  s.fromTokenFile,
		ServerFlag: new(pflag.Flag),
		Timeout:    s.target.Timeout,
		CA:         s.fromCA,
		Zone:       s.target.Zone,
		Side:       "from-",
	}
	if err := setDestination(s.source, s.from); err != nil {
		return mirror.Cluster{}, err
	}
	return s.cluster(ctx, s.source)
}

// cluster connects to a Tidewire cluster.
func (s *mirrorSides) cluster(ctx context.Context, cn *cli.Connection) (mirror.Cluster, error) {
	cl, err := cn.Connect(ctx, client.WithFailFast(false)) // a mirror runs unattended
	if err != nil {
		return mirror.Cluster{}, err
	}
	nodes := &restoreTarget{cn: cn, client: cl}
	s.closers = append(s.closers, nodes.close, func() { _ = cl.Close() })
	return mirror.Cluster{Admin: anyNode{nodes}, Client: cl}, nil
}

// openSource connects to the source, and sets it in m. It returns the source's address without credentials.
func (s *mirrorSides) openSource(ctx context.Context, m *mirror.Mirror) (where string, err error) {
	a := s.target.App
	if !strings.Contains(s.from, "://") {
		source, err := s.sourceCluster(ctx)
		if err == nil {
			m.Source = m.FromTidewire(source)
		}
		return s.source.Address(), err
	}
	where = withoutSecrets(s.from)
	if strings.HasPrefix(s.from, "kafka") {
		return where, s.openKafka(ctx, m, where)
	}
	for one := range strings.SplitSeq(s.from, ",") {
		u, err := url.Parse(strings.TrimSpace(one)) // err is not shown, because it may have the password
		if err != nil || (u.Scheme != "nats" && u.Scheme != "tls") || u.Host == "" {
			return "", &problem.Error{
				ID:   explain.BadAddress,
				What: "--from " + where + " is not a nats:// or tls:// URL",
				Code: problem.ExitUsage,
				Todo: "write nats://HOST:PORT or kafka://HOST:PORT, " +
					"and give a password with special characters as NATS_PASSWORD",
			}
		}
	}
	options := []nats.Option{nats.UserInfo(a.Getenv("NATS_USER"), a.Getenv("NATS_PASSWORD")),
		nats.Token(a.Getenv("NATS_TOKEN"))}
	if file := cmp.Or(s.natsCreds, a.Getenv("NATS_CREDS")); file != "" {
		options = append(options, nats.UserCredentials(file))
	}
	if file := cmp.Or(s.natsCA, a.Getenv("NATS_CA")); file != "" {
		options = append(options, nats.RootCAs(file))
	}
	cert := cmp.Or(s.natsCert, a.Getenv("NATS_CERT"))
	key := cmp.Or(s.natsKey, a.Getenv("NATS_KEY"))
	if cert != "" || key != "" {
		options = append(options, nats.ClientCert(cert, key))
	}
	source, err := mirror.DialJetStream(s.from, s.target.Timeout, options...)
	if err != nil {
		return where, &problem.Error{ID: explain.NotConnected, What: "no connection to " + where, Err: err,
			Todo: "check the URL and the credentials; `tidewire mirror --help` says how to give them"}
	}
	s.closers = append(s.closers, source.Close)
	m.Source = mirror.FromNATS(source, m.NATSName)
	m.SourceAddress = where
	return where, nil
}

// withoutSecrets returns a list of URLs without their users, passwords and tokens. Those may contain commas, so it
// drops everything between the first scheme and the last @.
func withoutSecrets(urls string) string {
	at := strings.LastIndex(urls, "@")
	if at < 0 {
		return urls
	}
	if scheme, _, ok := strings.Cut(urls[:at], "://"); ok {
		return scheme + "://" + urls[at+1:]
	}
	return urls[at+1:]
}

// natsOptions returns the TLS and token options for a connection to the NATS addresses of a Tidewire cluster. The
// connection may go to any node, so each handshake is verified against the address that was dialled last.
func natsOptions(p *cli.Proof, timeout time.Duration) []nats.Option {
	if p == nil {
		return nil
	}
	dialer := &lastDialer{Timeout: timeout}
	config := p.TLS("", "")
	config.NextProtos = nil
	config.VerifyConnection = func(s tls.ConnectionState) error {
		return p.TLS(*dialer.address.Load(), "").VerifyConnection(s)
	}
	token := func() string { // the node closes the connection when a JWT expires, and nats.go connects again
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		text, _ := p.Token(ctx) // after an error, p has warned the user, and the node refuses this attempt
		return text
	}
	return []nats.Option{nats.TokenHandler(token), nats.Secure(config), nats.SetCustomDialer(dialer), nats.SkipHostLookup()}
}

// lastDialer remembers the address that it has dialled last.
type lastDialer struct {
	net.Dialer
	address atomic.Pointer[string]
}

func (d *lastDialer) Dial(network, address string) (net.Conn, error) {
	d.address.Store(&address)
	return d.Dialer.Dial(network, address)
}

// anyNode is a connection to the admin API of a cluster. If a node fails, it repeats the call at the other nodes, so
// calls must be safe to repeat.
type anyNode struct{ nodes *restoreTarget }

// anyNodeAttempts is at how many nodes a call is tried.
const anyNodeAttempts = 3

func (n anyNode) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) (err error) {
	for range anyNodeAttempts {
		var conn *grpc.ClientConn
		conn, err = n.nodes.connection(ctx)
		if err != nil {
			return err
		}
		err = conn.Invoke(ctx, method, request, answer, options...)
		code := status.Code(err)
		nodeFailed := code == codes.Unavailable || code == codes.DeadlineExceeded
		if !nodeFailed || ctx.Err() != nil {
			break
		}
		n.nodes.switchNode(conn)
	}
	return err
}

func (anyNode) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, fmt.Errorf("streams of calls: %w", errors.ErrUnsupported)
}
