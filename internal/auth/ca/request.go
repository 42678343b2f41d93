package ca

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/cloudflare/cfssl/csr"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// maxHosts limits the hosts in a request, which comes from another machine.
const maxHosts = 100

// NodeRequest is what a node asks for when it joins a cluster, or when it renews its certificate.
type NodeRequest struct {
	Name  string
	Hosts []string

	key crypto.PublicKey
}

// Request makes a key and a request for the certificate of a node, both PEM. Only the request leaves the machine.
// Without a name, the node gets that of the machine.
func Request(name string, hosts []string) (request, key []byte, err error) {
	if name == "" {
		name = machineName()
	}
	if err := creds.ValidName(name); err != nil {
		return nil, nil, err
	}
	names, ips, err := nodeHosts(name, hosts)
	if err != nil {
		return nil, nil, err
	}
	all := append([]string{creds.Holder{Role: creds.Node, Name: name}.URI().String()}, names...)
	for _, ip := range ips {
		all = append(all, ip.String())
	}
	signer, key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	der, err := csr.GenerateDER(signer, &csr.CertificateRequest{CN: name, Hosts: all})
	return encode("CERTIFICATE REQUEST", der), key, err
}

// ParseRequest reads what Request made on another machine. It accepts only requests of nodes, with valid names and
// hosts. The caller decides whether the asker may have that name.
func ParseRequest(request []byte) (*NodeRequest, error) {
	block, _ := pem.Decode(request)
	if block == nil {
		return nil, errors.New("the request for a certificate is not PEM")
	}
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err == nil {
		err = r.CheckSignature() // proves that the asker has the key
	}
	if err != nil {
		return nil, fmt.Errorf("the request for a certificate: %w", err)
	}
	if err := checkPublic(r.PublicKey); err != nil {
		return nil, err
	}
	if len(r.URIs) != 1 {
		return nil, errors.New("the request for a certificate must have one URI, tidewire://node/NAME")
	}
	h, err := creds.HolderOf(&x509.Certificate{URIs: r.URIs})
	if err != nil {
		return nil, err
	}
	if h.Role != creds.Node || r.URIs[0].String() != h.URI().String() {
		return nil, fmt.Errorf("the request for a certificate is for %s: only nodes can join", r.URIs[0])
	}
	n := &NodeRequest{
		Name:  h.Name,
		Hosts: hostsOf(&x509.Certificate{DNSNames: r.DNSNames, IPAddresses: r.IPAddresses}),
		key:   r.PublicKey,
	}
	if err := CheckHosts(n.Hosts); err != nil {
		return nil, err
	}
	return n, nil
}

// CheckHosts returns an error if a node that asks for a certificate must not have one for these hosts.
func CheckHosts(hosts []string) error {
	if len(hosts) > maxHosts {
		return fmt.Errorf("the request for a certificate has more than %d hosts", maxHosts)
	}
	for _, host := range hosts {
		if _, _, err := ParseHost(host); err != nil || strings.Contains(host, "*") {
			return fmt.Errorf(
				"the request for a certificate has the host %q, which is not the name or address of one machine",
				host)
		}
	}
	return nil
}

// Sign makes the certificate that a node asked for. The bundle has all that the node needs except its key.
func (a *Authority) Sign(r *NodeRequest) (*Bundle, error) {
	cert, err := a.sign(r.key, creds.Holder{Role: creds.Node, Name: r.Name}, r.Hosts, 0)
	if err != nil {
		return nil, err
	}
	return &Bundle{CA: a.bundle, Cert: cert, Secret: a.secret}, nil
}
