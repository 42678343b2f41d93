package creds_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

func TestHolderOf(t *testing.T) {
	for _, x := range []struct {
		uris, dns, mail string // separated by spaces
		common          string
		want            string // role and name, or words of the error
	}{
		{uris: "tidewire://node/a", want: "node a"},
		{uris: "tidewire://client/billing", dns: "other", common: "another", want: "client billing"},
		{uris: "spiffe://example.org/x tidewire://client/a@b.example.org", want: "client a@b.example.org"},
		{common: "billing", want: "client billing"},
		{dns: "billing.example.org", want: "client billing.example.org"},
		{dns: "billing.example.org", common: "something else", want: "client billing.example.org"},
		{mail: "ann@example.org", want: "client ann@example.org"},
		{uris: "spiffe://example.org/billing", want: "client spiffe://example.org/billing"},
		{dns: "a b", common: "b", want: "client b"},
		{dns: "a a", want: "client a"},

		{want: "no name"},
		{dns: "a b", want: "several names"},
		{dns: "a b", common: "c", want: "several names"},
		{uris: "tidewire://node/a tidewire://node/b", want: "several holders"},
		{uris: "tidewire://client/a tidewire://node/a", want: "several holders"},
		{uris: "tidewire://root/a", want: "must be tidewire://node/NAME"},
		{uris: "tidewire://node", want: "cannot be a name"},
		{uris: "tidewire://node/a/b", want: "cannot be a name"},
		{uris: "tidewire://client/..", want: "cannot be a name"},
		{uris: "tidewire://client/a%0Ab", want: "cannot be a name"},
		{uris: "tidewire://client/" + strings.Repeat("a", 65), want: "cannot be a name"},
		{common: "ann smith", want: "spaces"},
		{common: "ann,bob", want: "commas"},
		{common: "ann\nbob", want: "spaces"},
		{common: strings.Repeat("a", 201), want: "too long"},
	} {
		c := &x509.Certificate{Subject: pkix.Name{CommonName: x.common}, DNSNames: strings.Fields(x.dns), EmailAddresses: strings.Fields(x.mail)}
		for s := range strings.FieldsSeq(x.uris) {
			u, err := url.Parse(s)
			if err != nil {
				t.Fatal(err)
			}
			c.URIs = append(c.URIs, u)
		}
		h, err := creds.HolderOf(c)
		got := string(h.Role) + " " + h.Name
		if err != nil {
			got = err.Error()
		}
		if err == nil && got != x.want || !strings.Contains(got, x.want) {
			t.Errorf("%+v: %s", x, got)
		}
	}
}

// The URI of each valid name leads back to the name.
func FuzzHolder(f *testing.F) {
	for _, name := range []string{"a", "a.b", "a@b", "_", "a/b", "..", "%41", "a?b", "a#b", "ä", ""} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		want := creds.Holder{Role: creds.Node, Name: name}
		u, err := url.Parse(want.URI().String())
		if err != nil {
			if creds.ValidName(name) == nil {
				t.Fatalf("%q is a valid name without a URI: %v", name, err)
			}
			return
		}
		got, err := creds.HolderOf(&x509.Certificate{URIs: []*url.URL{u}})
		if valid := creds.ValidName(name) == nil; valid != (err == nil) || valid && got != want {
			t.Errorf("%q: %v, %v", name, got, err)
		}
	})
}
