package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/network/localname"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ProofSource says where the user's credentials are: a "proof" is a client certificate or a token, with the CA to
// trust. Open loads them. Empty fields are not given.
type ProofSource struct {
	Certs     string // directory with certificates
	TokenFile string
	token     string // the token itself, or the path of its file
	Origin    string // how it was given, for errors

	ca, caOrigin string // file with the CA of the nodes
	login        *Login // nil unless the user has signed in
	explicit     bool   // from the flags or the environment; then a token or client certificate overrides login
}

// Given reports whether s has certificates or a token.
func (s ProofSource) Given() bool { return s.Certs != "" || s.TokenFile != "" || s.token != "" }

// Proof has the loaded credentials with which a command encrypts its connections and authenticates the user. It is
// nil for nodes without TLS.
type Proof struct {
	origin string
	Certs  *creds.Dir     // nil if none are given
	ca     *creds.CA      // nil if none is given
	first  bearer.Token   // the token at the start, which may name the CA; zero for a login
	source bearer.Source  // nil unless the token can change
	tokens *bearer.Keeper // for all protocols but the native one; nil without a token

	accepted atomic.Bool // a node has accepted the proof
}

// EnvironmentProof returns the credentials that the environment variables name.
func (a *App) EnvironmentProof() ProofSource {
	s := ProofSource{
		Certs:    a.Getenv("TIDEWIRE_CERTS"),
		token:    a.Getenv("TIDEWIRE_TOKEN"),
		ca:       a.Getenv("TIDEWIRE_CA"),
		caOrigin: "TIDEWIRE_CA",
		explicit: true,
	}
	s.setOrigin("TIDEWIRE_CERTS", "TIDEWIRE_TOKEN")
	return s
}

// setOrigin sets Origin to certs, to token, or to both, depending on which credentials s has.
func (s *ProofSource) setOrigin(certs, token string) {
	switch {
	case s.Certs == "":
		s.Origin = token
	case s.token == "" && s.TokenFile == "":
		s.Origin = certs
	default:
		s.Origin = certs + " and " + token
	}
}

// Proof returns the credentials that the context names.
func (e *ContextEntry) Proof() ProofSource {
	return ProofSource{
		Certs:     e.Certs,
		TokenFile: e.TokenFile,
		Origin:    "context " + e.Name,
		ca:        e.CA,
		caOrigin:  "context " + e.Name,
	}
}

// covers reports whether the context has all of the addresses. e may be nil.
func (e *ContextEntry) covers(addresses string) bool {
	return e != nil && !slices.ContainsFunc(HostPorts(addresses), func(a string) bool {
		return !slices.Contains(HostPorts(e.Server), a)
	})
}

// ProofSource chooses the credentials for the nodes at address. It takes the first of these places that gives
// certificates or a token:
//
//  1. the flags
//  2. the context of --context
//  3. the environment
//  4. the selected context, but only for its own addresses, because its certificates belong to that cluster
//
// A login counts as part of its context. The CA comes from the first place that has one, but never from a place after
// the one that gives the certificates.
func (cn *Connection) ProofSource(address string) ProofSource {
	flags := ProofSource{
		Certs:     cn.Certs,
		TokenFile: cn.TokenFile,
		ca:        cn.CA,
		caOrigin:  "--" + cn.Side + "ca",
		explicit:  true,
	}
	flags.setOrigin("--"+cn.Side+"certs", "--"+cn.Side+"token-file")
	places := []ProofSource{flags, cn.App.EnvironmentProof()} // in the order of precedence
	login := cn.Login()
	if !login.Exists() {
		login = nil
	}
	switch e, _ := cn.entry(); { // target has returned the error if the command needs the context
	case e != nil && cn.Context != "":
		places = slices.Insert(places, 1, e.Proof())
	case e.covers(address):
		places = append(places, e.Proof())
	}
	var s ProofSource
	hasCredentials := func(s ProofSource) bool { return s.Given() || (login != nil && !s.explicit) }
	if i := slices.IndexFunc(places, hasCredentials); i >= 0 {
		s = places[i]
		if s.Certs != "" {
			places = places[:i+1]
		}
	}
	if i := slices.IndexFunc(places, func(s ProofSource) bool { return s.ca != "" }); i >= 0 {
		s.ca = places[i].ca
		s.caOrigin = places[i].caOrigin
	}
	s.login = login
	return s
}

// ProofFor returns what a command would use with --context, if e were stored.
func (a *App) ProofFor(e *ContextEntry) ProofSource {
	cn := &Connection{
		App:        a,
		Context:    e.Name,
		ServerFlag: new(pflag.Flag),
		readEntry:  func() (*ContextEntry, error) { return e, nil },
	}
	return cn.ProofSource(e.Server)
}

// Overrides names the flags or variables that take precedence over a login for these nodes, or returns "".
func (cn *Connection) Overrides() string {
	s := cn.ProofSource(cn.Address())
	if p, err := s.openTLS(); err != nil || !s.overrides(p) {
		return ""
	}
	return s.Origin
}

// overrides reports whether s takes precedence over a login. p is the result of s.openTLS.
func (s ProofSource) overrides(p *Proof) bool {
	hasCertificate := p.Certs != nil && p.Certs.Leaf() != nil
	return s.explicit && (hasCertificate || s.TokenFile != "" || s.token != "")
}

func badProof(what, origin string, err error) *problem.Error {
	return &problem.Error{
		ID:   explain.BadProof,
		What: what + " of " + origin + " cannot be used",
		Err:  err,
		Code: problem.ExitUsage,
	}
}

// Open reads the certificates and the token. It returns nil if nothing is given.
func (s ProofSource) Open() (*Proof, error) {
	if !s.Given() && s.ca == "" && s.login == nil {
		return nil, nil
	}
	p, err := s.openTLS()
	if err != nil {
		return nil, err
	}
	if s.login != nil && !s.overrides(p) {
		p.origin = "`tidewire login`"
		p.useTokenSource(s.login.token)
	} else if err := s.readToken(p); err != nil {
		bad := badProof("the token", s.Origin, err)
		bad.Todo = "Give one whole token and nothing else: a JWT from your issuer, " +
			"or what `tidewire token create NAME` prints. Or leave it out, and use `tidewire login`."
		return nil, bad
	}
	return p, nil
}

// openTLS loads the certificates and the CA, but no token. Its result is not nil, so connections use TLS.
func (s ProofSource) openTLS() (*Proof, error) {
	p := &Proof{origin: cmp.Or(s.Origin, s.caOrigin)}
	if s.Certs != "" {
		dir, err := config.ParsePath(s.Certs)
		if err == nil {
			p.Certs, err = creds.Open(dir, creds.Client)
		}
		if err != nil {
			return nil, badProof("the directory of certificates", s.Origin, err)
		}
	}
	if s.ca == "" && s.Certs == "" && s.login != nil && !s.overrides(p) {
		if kept, err := s.login.read(); err == nil { // asking for the token reports the error
			s.ca = kept.CA
			s.caOrigin = "`tidewire login`"
		}
	}
	if s.ca != "" {
		file, err := config.ParsePath(s.ca)
		if err == nil {
			p.ca, err = creds.OpenCA(file)
		}
		if err != nil {
			return nil, badProof("the CA", s.caOrigin, err)
		}
	}
	return p, nil
}

// exposed returns the secret files behind p that every user of this machine can read. p is what Open has returned.
func (s ProofSource) exposed(p *Proof) (files []string) {
	if p == nil {
		return nil
	}
	if p.Certs != nil && p.Certs.Leaf() != nil {
		files = p.Certs.Exposed()
	}
	for _, path := range []string{s.TokenFile, s.token} {
		if path != "" && !bearer.Resembles(path) && creds.Exposed(path) {
			files = append(files, path)
		}
	}
	return files
}

// readToken gives p its token, if one is given. p reads a regular file again later. A pipe gives its token only once.
func (s ProofSource) readToken(p *Proof) (err error) {
	path, text := s.TokenFile, s.token
	if path == "" && !bearer.Resembles(text) {
		path = text
		if path == "" {
			return nil
		}
	}
	regular := false
	if path != "" {
		info, err := os.Stat(path)
		switch { // these errors do not repeat the text, because it may be a token with a mistake
		case err != nil && s.TokenFile == "":
			return errors.New("it is neither a token, which begins with tw_ or is a JWT, " +
				"nor the path of a file that holds one")
		case err != nil && (bearer.Resembles(path) || bearer.Resembles(filepath.Base(path)) || creds.HasSecret(path)):
			return errors.New("this is the token itself: write it to a file and give the path, or set TIDEWIRE_TOKEN")
		}
		text, err = bearer.File(path)(context.Background())
		if err != nil {
			return err
		}
		regular = info != nil && info.Mode().IsRegular()
	}
	p.first, err = bearer.Parse(text)
	if regular {
		p.useTokenSource(bearer.File(path))
	} else {
		p.tokens = bearer.Fixed(p.first)
	}
	return err
}

// useTokenSource makes p take its tokens from source.
func (p *Proof) useTokenSource(source bearer.Source) {
	p.source = source
	p.tokens = bearer.New(source, nil)
}

// warnOfFailures makes p tell the user when its source stops giving tokens, and again if the user has to sign in. A
// running command waits for the next token.
func (p *Proof) warnOfFailures(w io.Writer) {
	if p == nil || p.source == nil {
		return
	}
	var succeeded atomic.Bool    // the last call has returned a token
	var failedForNow atomic.Bool // the last call has failed, but the login has not ended
	source := p.source
	p.useTokenSource(func(ctx context.Context) (string, error) {
		text, err := source(ctx)
		login, _ := errors.AsType[loginError](err)
		beginsToFail := succeeded.Swap(err == nil) && err != nil
		nowNeedsSignIn := failedForNow.Swap(err != nil && !login.ended) && login.ended
		if (beginsToFail || nowNeedsSignIn) && ctx.Err() == nil {
			fmt.Fprintln(w, "warning: there is no new token:", err)
		}
		return text, err
	})
}

// WithToken returns a proof that trusts the same nodes, and has this token.
func (p *Proof) WithToken(text string) (*Proof, error) {
	token, err := bearer.Parse(text)
	return &Proof{origin: p.origin, Certs: p.Certs, ca: p.ca, first: token, tokens: bearer.Fixed(token)}, err
}

// HasToken reports whether p proves the user with a token.
func (p *Proof) HasToken() bool { return p != nil && p.tokens != nil }

// Token returns the current token, or "" if p has none.
func (p *Proof) Token(ctx context.Context) (string, error) {
	if p == nil {
		return "", nil
	}
	token, err := p.tokens.Get(ctx)
	return token.Text, err
}

// CAFile returns the file whose CAs p trusts, or "" if there is none.
func (p *Proof) CAFile() string {
	switch {
	case p.ca != nil:
		return p.ca.Path()
	case p.Certs != nil && p.Certs.CA() != nil:
		return filepath.Join(p.Certs.Path(), creds.CAFile)
	}
	return ""
}

// Options returns the options that give these credentials to a native client. p may be nil.
func (p *Proof) Options() (out []client.Option) {
	if p == nil {
		return nil
	}
	if p.Certs != nil {
		out = append(out, client.WithCertificates(p.Certs.Path()))
	}
	if p.ca != nil {
		out = append(out, client.WithCA(p.ca.Path()))
	}
	if p.source != nil {
		out = append(out, client.WithTokenSource(p.source))
	} else if p.tokens != nil {
		out = append(out, client.WithToken(p.first.Text))
	}
	return out
}

// TLS returns the configuration for a connection to address. protocol is the name for ALPN.
func (p *Proof) TLS(address, protocol string) *tls.Config {
	host, _, _ := net.SplitHostPort(address) // it cannot fail for a result of HostPorts
	if p.ca != nil {
		_ = p.ca.Refresh() // after an error, the CAs that were loaded before stay in use
	}
	return p.first.ClientConfig(host, protocol, p.ca, p.Certs)
}

// Admin calls f with a connection to the admin API at address.
func (p *Proof) Admin(
	ctx context.Context, address string, f func(context.Context, *grpc.ClientConn) error, more ...grpc.DialOption,
) error {
	conn, err := p.DialAdmin(address, append(more, grpc.WithUnaryInterceptor(noteUnanswered))...)
	if err != nil {
		return err
	}
	defer conn.Close()
	return f(ctx, conn)
}

// DialAdmin returns a connection to the admin API at address. It connects with the first request.
func (p *Proof) DialAdmin(address string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if p != nil {
		options = []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(p.TLS(address, "h2")))}
		if p.HasToken() {
			options = append(options, grpc.WithChainUnaryInterceptor(p.sendToken)) // the admin API has no streaming calls
		}
	}
	if localname.Is(address) { // other addresses keep the dialer of gRPC, which can use a proxy
		options = append(options, grpc.WithContextDialer(localname.Dial))
	}
	return grpc.NewClient("passthrough:///"+address, append(options, more...)...)
}

// Get returns the text at a path of a node, and the answer, whose body is closed.
func (p *Proof) Get(ctx context.Context, address, path string) (string, *http.Response, error) {
	transport := &http.Transport{DisableKeepAlives: true} // without a proxy, since native clients use none either
	transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := localname.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		used := make(chan struct{})
		return &writeFirstConn{Conn: conn, used: used, use: sync.OnceFunc(func() { close(used) })}, nil
	}
	scheme := "http://"
	if p != nil {
		scheme = "https://"
		transport.TLSClientConfig = p.TLS(address, "http/1.1")
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+address+path, nil)
	if err != nil {
		return "", nil, err
	}
	if token, _ := p.Token(ctx); token != "" { // without one, the node still tells its health
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := transport.RoundTrip(r)
	if err == nil && answer.StatusCode == http.StatusMisdirectedRequest && answer.Header.Get("Tidewire-Admin") == "" {
		// The node refuses host names that it does not know, to protect it from browsers. Every node accepts localhost.
		_ = answer.Body.Close()
		r.Host = "localhost"
		answer, err = transport.RoundTrip(r)
	}
	if err != nil {
		return "", nil, secureError(err)
	}
	defer answer.Body.Close()
	b, err := io.ReadAll(io.LimitReader(answer.Body, healthBytes))
	return string(b), answer, err
}

// writeFirstConn is a connection that reads nothing before its first write. A node at its connection limit sends a
// refusal before any request, and net/http would log that to standard error.
type writeFirstConn struct {
	net.Conn
	used chan struct{}
	use  func() // closes used
}

func (c *writeFirstConn) Read(b []byte) (int, error) {
	<-c.used
	return c.Conn.Read(b)
}

func (c *writeFirstConn) Write(b []byte) (int, error) {
	c.use()
	return c.Conn.Write(b)
}

func (c *writeFirstConn) Close() error {
	c.use()
	return c.Conn.Close()
}

var (
	errNoTLS    = errors.New("the node does not use TLS")
	errWantsTLS = errors.New("the node wants TLS")
)

// secureError converts the error of a TLS handshake to the one that the native client would return.
func secureError(err error) error {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return errNoTLS
	}
	_, invalid := errors.AsType[x509.CertificateInvalidError](err)
	_, unknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, host := errors.AsType[x509.HostnameError](err)
	if invalid || unknown || host || errors.Is(err, creds.ErrOtherCA) {
		return fmt.Errorf("%w: %w", client.ErrUntrusted, err)
	}
	return err
}

// adviseProof tells the user how to give credentials, or returns "" if the standard advice fits. side is
// Connection.Side. It points out certificates in the current directory. Commands never use those unasked, because a
// user who ran one in somebody else's directory would act in their name.
func adviseProof(side string) string {
	if side != "" {
		return fmt.Sprintf("give --%scerts DIR or --%[1]stoken-file FILE", side)
	}
	const dir = "certs" // where `tidewire cert init` puts them
	if _, err := os.Stat(filepath.Join(dir, creds.Client.CertFile())); err != nil {
		return ""
	}
	return "this directory has certificates: give --certs " + dir +
		", or for all commands `export TIDEWIRE_CERTS=\"$PWD/" + dir + "\"`"
}

// ClusterAt asks the node at address for the state of its cluster.
func (p *Proof) ClusterAt(ctx context.Context, address string) (c *adminv1.Cluster, err error) {
	err = p.Admin(ctx, address, func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
		c = r.GetCluster()
		return err
	})
	return c, err
}
