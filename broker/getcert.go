package broker

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/auth/ca"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/internal/plaintext"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node gets its certificate from another one when it joins with a token, and again before the certificate expires:
//
//	asker     magic, HELLO (role peer, mechanism certMechanism, certRequest)
//	answerer  AUTH (certAnswer), or an ERROR that says why not
//
// Both go over TLS with the protocol of nodes. Only a node that has ca.key can make certificates. Another one passes on the request of a node
// that joins, so the new node need not know which one has the key.
const certMechanism = "tidewire-certificate"

// certRequest asks for a certificate. With a token it is for a new node. Without one it is for the holder of the asker's certificate, which
// the asker has proved in its TLS handshake.
type certRequest struct {
	Token   string   `json:"token,omitempty"`   // creds.Token.Credentials
	Request []byte   `json:"request,omitempty"` // from ca.Request
	Hosts   []string `json:"hosts,omitempty"`   // more hosts for the certificate of the asker
	Check   bool     `json:"check,omitempty"`   // the asker only wants to know whether the node can make certificates
	Passed  bool     `json:"passed,omitempty"`  // another node passes the request on
}

// certAnswer has the files for a node. A renewal gives only Cert.
type certAnswer struct {
	CA     []byte `json:"ca,omitempty"`
	Cert   []byte `json:"cert"`
	Secret []byte `json:"secret,omitempty"`
}

// mostCertAnswer is the largest frame with a certAnswer. ca.crt may hold the certificates of several CAs.
const mostCertAnswer = 256 << 10

// errNoKey is the answer of a node that cannot make certificates, and knows no other node that can.
var errNoKey = &wire.Error{Code: wire.CodeUnsupported, Message: "no node of this cluster that can be reached has " + creds.CAKeyFile +
	", which makes certificates: start the one that has it, or make a certificate with `tidewire cert node`"}

// getCerts gets certificates for a node that has a token and no certificates yet, or only expired ones. It stores them in the data directory.
func (n *Node) getCerts(ctx context.Context) error {
	cfg := n.config()
	if n.certs != nil || !cfg.joinsWithToken() {
		return nil
	}
	token, err := readToken(cfg.Token)
	if err != nil {
		return certsError(err)
	}
	if creds.Exposed(cfg.Token) { // false for the token itself
		n.log.Warn("every user of this machine can read the file with the token: take that right from others with chmod", zap.String("file", cfg.Token))
	}
	request, key, err := ca.Request("", cfg.hosts())
	if err != nil {
		return certsError(err)
	}
	var answer *certAnswer
	err = n.untilOne(ctx, func(ctx context.Context, address string) error {
		c, err := dialNode(ctx, address, token.CA.ClientConfig)
		if err != nil {
			return err
		}
		answer, err = askCert(ctx, c, &certRequest{Token: token.Credentials(), Request: request})
		if err != nil && final(err) {
			return certsError(err)
		}
		return err
	})
	if err != nil {
		return err
	}
	// The directory gets its name when it is complete. After a crash before that, the node begins again.
	path := cfg.ownCerts()
	files := ca.Bundle{CA: answer.CA, Cert: answer.Cert, Key: key, Secret: answer.Secret}
	err = errors.Join(os.RemoveAll(path+".new"), files.Write(path+".new", creds.Node), os.RemoveAll(path+".expired"))
	if err == nil {
		err = os.Rename(path, path+".expired")
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		return certsError(err)
	}
	n.log.Info("this node has got its certificate from the cluster", zap.String("directory", path))
	return n.openCerts()
}

// readToken returns the token that is, or whose file is, the value of Config.Token.
func readToken(value string) (creds.Token, error) {
	if strings.HasPrefix(creds.Trim(value), "tw_") {
		return creds.ParseToken(value)
	}
	b, err := os.ReadFile(value)
	if err != nil && creds.HasSecret(value) { // err repeats the value
		return creds.Token{}, errors.New("the setting token is neither a token, which begins with tw_, nor the path of a file that the node can read")
	}
	if err == nil {
		b, err = plaintext.Decode(b)
	}
	if err != nil {
		return creds.Token{}, fmt.Errorf("the file with the token: %w", err)
	}
	token, err := creds.ParseToken(string(b))
	if err != nil {
		err = fmt.Errorf("%s: %w", value, err)
	}
	return token, err
}

// hosts are the names and addresses at which others reach the node. Its certificate is for them.
func (c *Config) hosts() (hosts []string) {
	for _, address := range []string{c.Advertise, c.Address, c.AdminAddress} {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			continue // there is none
		}
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			host = ownAddress()
		}
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// askCert asks the node at the other end of c for a certificate, and closes c.
func askCert(ctx context.Context, c net.Conn, r *certRequest) (*certAnswer, error) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	_ = c.SetDeadline(time.Now().Add(joinTime))
	b, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	hello := wire.Hello{MinVersion: wire.Version, MaxVersion: wire.Version, Role: wire.RolePeer, FrameLimit: wire.MaxFrameLimit,
		Client: "tidewire/" + Version, Mechanism: certMechanism, Credentials: b}
	if _, err := c.Write(hello.AppendTo([]byte(wire.Magic), 0)); err != nil {
		return nil, err
	}
	f, err := readFrame(c, mostCertAnswer)
	if err != nil {
		return nil, err
	}
	var a wire.Auth
	if err := a.Decode(f.Body); err != nil {
		return nil, err
	}
	answer := new(certAnswer)
	return answer, json.Unmarshal(a.Data, answer)
}

// giveCert answers a certRequest on c. who has asked.
func (n *Node) giveCert(c *tls.Conn, who *auth.Identity, request []byte) error {
	ctx, cancel := context.WithTimeout(n.ctx, joinTime-time.Second)
	defer cancel()
	_ = c.SetDeadline(time.Now().Add(joinTime))
	var r certRequest
	if err := json.Unmarshal(request, &r); err != nil {
		return &wire.Error{Code: wire.CodeMalformed, Message: "the request for a certificate does not decode: " + err.Error()}
	}
	answer, err := n.makeCert(ctx, c, who, &r)
	if err != nil {
		return err
	}
	b, err := json.Marshal(answer)
	if err != nil {
		return err
	}
	_, err = c.Write((&wire.Auth{Mechanism: certMechanism, Data: b}).AppendTo(nil, 0))
	return err
}

func (n *Node) makeCert(ctx context.Context, c *tls.Conn, who *auth.Identity, r *certRequest) (*certAnswer, error) {
	if r.Token == "" && !who.Node {
		return nil, errNotPeer
	}
	if r.Token != "" {
		if err := n.catalog.Confirm(ctx); err != nil { // otherwise a token that was just made or revoked might not be known here
			return nil, err
		}
		if _, err := n.token(r.Token, true); err != nil {
			return nil, err
		}
	}
	authority, err := ca.Open(n.certs.Path())
	switch {
	case errors.Is(err, ca.ErrNoKey) && r.Token != "" && !r.Passed:
		r.Passed = true
		return n.askMembers(ctx, r)
	case errors.Is(err, ca.ErrNoKey):
		return nil, errNoKey
	case err != nil:
		return nil, err
	}
	if r.Check {
		return &certAnswer{}, nil
	}
	if r.Token == "" {
		if err := ca.CheckHosts(r.Hosts); err != nil {
			return nil, &wire.Error{Code: wire.CodeMalformed, Message: err.Error()}
		}
		cert, err := authority.Again(c.ConnectionState().PeerCertificates[0], r.Hosts...)
		if err != nil {
			return nil, &wire.Error{Code: wire.CodeDenied, Message: "the certificate " + err.Error()}
		}
		return &certAnswer{Cert: cert}, nil
	}
	request, err := ca.ParseRequest(r.Request)
	if err != nil {
		return nil, &wire.Error{Code: wire.CodeMalformed, Message: err.Error()}
	}
	files, err := authority.Sign(request)
	if err != nil {
		return nil, err
	}
	id, _, _ := strings.Cut(r.Token, "_")
	n.log.Info("a node that joins gets a certificate", zap.String("name", request.Name), zap.String("token", id), zap.Stringer("asker", who.Remote))
	return &certAnswer{CA: files.CA, Cert: files.Cert, Secret: []byte(n.secret)}, nil
}

// askMembers asks the other nodes of the cluster, in turn, until one has ca.key.
func (n *Node) askMembers(ctx context.Context, r *certRequest) (*certAnswer, error) {
	why := error(errNoKey)
	for _, m := range n.catalog.State().Nodes {
		address := n.peers.address(m.Server())
		if m.Server() == n.server || address == "" {
			continue
		}
		c, err := n.dialPeer(ctx, address)
		if err != nil {
			n.log.Debug("a node cannot be asked for a certificate", zap.String("address", address), zap.Error(err))
			continue
		}
		answer, err := askCert(ctx, c, r)
		if err == nil {
			return answer, nil
		}
		if !errors.Is(err, errNoKey) {
			why = err
		}
	}
	return nil, why
}

// makesCerts returns an error if neither this node nor another one that can be reached has ca.key.
func (n *Node) makesCerts(ctx context.Context) error {
	if !n.clustered {
		return errNoPeers
	}
	_, err := ca.Open(n.certs.Path())
	if !errors.Is(err, ca.ErrNoKey) {
		return err
	}
	if _, err = n.askMembers(ctx, &certRequest{Check: true}); errors.Is(err, errNoKey) {
		return admin.ErrNoCA
	}
	return err
}

// renewCert renews the node's certificate if less than a third of its lifetime is left, or if it lacks a host of the node, which may have
// moved. A node with ca.key makes the new one itself. A node with certificates in its data directory asks the others. Certificates that an
// operator keeps elsewhere are the operator's.
func (n *Node) renewCert(ctx context.Context) error {
	cfg := n.config()
	path := n.certs.Path()
	if err := ca.EnsureNode(path, cfg.hosts()); err != nil {
		return err
	}
	n.refreshCerts()
	due, missing := ca.Due(n.certs.Leaf()), ca.Missing(n.certs.Leaf(), cfg.hosts())
	asks := n.clustered && cfg.usesOwnCerts()
	switch {
	case !due && (len(missing) == 0 || !asks):
		return nil
	case !asks:
		return fmt.Errorf("nobody renews %s: do it with `tidewire cert renew`", filepath.Join(path, creds.Node.CertFile()))
	}
	answer, err := n.askMembers(ctx, &certRequest{Hosts: missing})
	if err != nil {
		return err
	}
	if err := ca.ReplaceCert(path, answer.Cert); err != nil {
		return err
	}
	n.refreshCerts()
	return nil
}
