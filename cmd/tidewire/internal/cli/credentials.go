package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/broker/config"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/localname"
	"github.com/tidewire/tidewire/internal/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
)

// ProofSource is what a user gives to prove who they are. Empty fields are not given.
type ProofSource struct {
	Certs     string // directory with certificates
	TokenFile string
	token     string // the token itself, or the path of its file
	Origin    string // how it was given, for errors
}

func (s ProofSource) Given() bool { return s.Certs != "" || s.TokenFile != "" || s.token != "" }

// Proof is how a command encrypts its connections and proves who the user is. It is nil for nodes without TLS.
type Proof struct {
	origin string
	Certs  *creds.Dir  // nil if there is only a token
	Token  string      // empty if there is only a certificate
	parsed creds.Token // Token, which names the CAs
}

// EnvironmentProof returns what the environment gives.
func (a *App) EnvironmentProof() ProofSource {
	s := ProofSource{Certs: a.Getenv("TIDEWIRE_CERTS"), token: a.Getenv("TIDEWIRE_TOKEN")}
	s.name("TIDEWIRE_CERTS", "TIDEWIRE_TOKEN")
	return s
}

// name sets origin: to certs, to token, or to both.
func (s *ProofSource) name(certs, token string) {
	switch {
	case s.Certs == "":
		s.Origin = token
	case s.token == "" && s.TokenFile == "":
		s.Origin = certs
	default:
		s.Origin = certs + " and " + token
	}
}

func (e *ContextEntry) Proof() ProofSource {
	return ProofSource{Certs: e.Certs, TokenFile: e.TokenFile, Origin: "context " + e.Name}
}

// ProofSource returns the first of these that gives certificates or a token: the flags, the context of --context, the environment, and the
// context in use. The last one counts only for its own addresses, because its certificates belong to that cluster.
func (cn *Connection) ProofSource(address string) ProofSource {
	if s := (ProofSource{Certs: cn.Certs, TokenFile: cn.TokenFile}); s.Given() {
		s.name("--"+cn.Side+"certs", "--"+cn.Side+"token-file")
		return s
	}
	e, err := cn.entry()
	if err != nil || e == nil { // target has returned the error if the command needs the context
		return cn.App.EnvironmentProof()
	}
	if s := e.Proof(); s.Given() && cn.Context != "" {
		return s
	}
	if s := cn.App.EnvironmentProof(); s.Given() {
		return s
	}
	known := HostPorts(e.Server)
	if slices.ContainsFunc(HostPorts(address), func(a string) bool { return !slices.Contains(known, a) }) {
		return ProofSource{}
	}
	return e.Proof()
}

// Open reads the certificates and the token. It returns nil if nothing is given.
func (s ProofSource) Open() (*Proof, error) {
	if !s.Given() {
		return nil, nil
	}
	p := &Proof{origin: s.Origin}
	bad := func(what string, err error) error {
		return &problem.Error{ID: explain.BadProof, What: what + " of " + s.Origin + " cannot be used", Err: err, Code: problem.ExitUsage}
	}
	if s.Certs != "" {
		dir, err := config.ParsePath(s.Certs)
		if err == nil {
			p.Certs, err = creds.Open(dir, creds.Client)
		}
		if err != nil {
			return nil, bad("the directory of certificates", err)
		}
	}
	text, err := s.readToken()
	if err == nil && text != "" {
		var token creds.Token
		token, err = creds.ParseToken(text)
		p.Token, p.parsed = token.String(), token
	}
	if err != nil {
		return nil, bad("the token", err)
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
		if path != "" && !strings.HasPrefix(creds.Trim(path), "tw_") && creds.Exposed(path) {
			files = append(files, path)
		}
	}
	return files
}

// readToken returns the text of the token, or "" if none is given.
func (s ProofSource) readToken() (string, error) {
	if s.TokenFile != "" {
		b, err := ReadText(s.TokenFile)
		if errors.Is(err, fs.ErrNotExist) && (strings.HasPrefix(filepath.Base(s.TokenFile), "tw_") || creds.HasSecret(s.TokenFile)) {
			err = errors.New("this is the token itself: write it to a file and give the path, or set TIDEWIRE_TOKEN") // does not repeat it
		}
		return string(b), err
	}
	if s.token == "" || strings.HasPrefix(creds.Trim(s.token), "tw_") {
		return s.token, nil
	}
	b, err := ReadText(s.token)
	if err != nil { // the error does not repeat the text, because it may be a token with a mistake
		return "", errors.New("it is neither a token, which begins with tw_, nor the path of a file that holds one")
	}
	return string(b), nil
}

// Options are for a client.
func (p *Proof) Options() (out []client.Option) {
	if p != nil && p.Certs != nil {
		out = append(out, client.WithCertificates(p.Certs.Path()))
	}
	if p != nil && p.Token != "" {
		out = append(out, client.WithToken(p.Token))
	}
	return out
}

// TLS configures a connection to address. protocol is that of ALPN.
func (p *Proof) TLS(address, protocol string) *tls.Config {
	host, _, _ := net.SplitHostPort(address) // HostPorts joined it
	if p.Certs != nil {
		return p.Certs.ClientConfig(host, protocol)
	}
	return p.parsed.ClientConfig(host, protocol)
}

// bearer sends a token with each gRPC request.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}
func (bearer) RequireTransportSecurity() bool { return true }

// Admin calls f with a connection to the admin API at address.
func (p *Proof) Admin(ctx context.Context, address string, f func(context.Context, *grpc.ClientConn) error) error {
	conn, err := p.DialAdmin(address, grpc.WithUnaryInterceptor(noteUnanswered))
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
		if p.Token != "" {
			options = append(options, grpc.WithPerRPCCredentials(bearer(p.Token)))
		}
	}
	if localname.Is(address) { // other addresses keep the dialer of gRPC, which can use a proxy
		options = append(options, grpc.WithContextDialer(localname.Dial))
	}
	return grpc.NewClient("passthrough:///"+address, append(options, more...)...)
}

// Get returns the text at a path of a node, and the answer, whose body is closed.
func (p *Proof) Get(ctx context.Context, address, path string) (string, *http.Response, error) {
	transport := &http.Transport{DisableKeepAlives: true} // and no proxy: a node is asked as a client reaches it
	transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return localname.Dial(ctx, address) }
	scheme := "http://"
	if p != nil {
		scheme, transport.TLSClientConfig = "https://", p.TLS(address, "http/1.1")
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+address+path, nil)
	if err != nil {
		return "", nil, err
	}
	if p != nil && p.Token != "" {
		r.Header.Set("Authorization", "Bearer "+p.Token)
	}
	answer, err := transport.RoundTrip(r)
	if err != nil {
		return "", nil, secureError(err)
	}
	defer answer.Body.Close()
	b, err := io.ReadAll(io.LimitReader(answer.Body, healthBytes))
	return string(b), answer, err
}

var (
	errNoTLS    = errors.New("the node does not use TLS")
	errWantsTLS = errors.New("the node wants TLS")
)

// secureError says in the words of the client why a TLS handshake failed.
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

// adviseProof says how to give the certificates in the current directory, if there are any. They are never used without being named: whoever
// runs a command in the directory of somebody else would act in their name. Otherwise it is empty, and the advice is the usual one.
func adviseProof(side string) string {
	if side != "" {
		return fmt.Sprintf("give --%scerts DIR or --%[1]stoken-file FILE", side)
	}
	const dir = "certs" // where `tidewire cert init` puts them
	if _, err := os.Stat(filepath.Join(dir, creds.Client.CertFile())); err != nil {
		return ""
	}
	return "this directory has certificates: give --certs " + dir + ", or for all commands `export TIDEWIRE_CERTS=\"$PWD/" + dir + "\"`"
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
