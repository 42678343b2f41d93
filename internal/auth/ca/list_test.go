package ca

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

func put0600(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestList(t *testing.T) {
	a, foreign := newAuthority(t), newAuthority(t)
	node, client := creds.Holder{Role: creds.Node, Name: "b"}, creds.Holder{Role: creds.Client, Name: "old"}
	if err := a.WriteNode(HolderDir(a.Dir(), node), "b", nil); err != nil {
		t.Fatal(err)
	}
	old, _, err := a.Issue(client, nil, -time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	put0600(t, filepath.Join(HolderDir(a.Dir(), client), "client.crt"), old)
	put0600(t, filepath.Join(a.Dir(), "clients", "far", "client.crt"), []byte(read(t, filepath.Join(foreign.Dir(), "client.crt"))))
	put0600(t, filepath.Join(a.Dir(), "clients", "torn", "client.crt"), old[:100])
	put0600(t, filepath.Join(a.Dir(), "clients", "notes.txt"), nil)
	found, err := List(a.Dir())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range found {
		s := e.File + " " + e.Holder.Name
		if e.Err != nil {
			s += " " + e.Err.Error()
		}
		got = append(got, s)
	}
	want := []string{"ca.crt ", "client.crt admin", "nodes/b/node.crt b", "clients/far/client.crt admin is from another CA", "clients/old/client.crt old",
		"clients/torn/client.crt  has no line BEGIN CERTIFICATE"}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	if _, err := List(filepath.Join(a.Dir(), "nothing")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing directory: %v", err)
	}
}

func TestDue(t *testing.T) {
	now := time.Now()
	for left, want := range map[time.Duration]bool{-time.Hour: true, 29 * time.Minute: true, 31 * time.Minute: false, time.Hour: false} {
		until := now.Add(left)
		if got := Due(&x509.Certificate{NotBefore: until.Add(-90 * time.Minute), NotAfter: until}); got != want {
			t.Errorf("with %s of 90m left, due is %v", left, got)
		}
	}
}

func TestRenew(t *testing.T) {
	a, foreign := newAuthority(t), newAuthority(t)
	dir := filepath.Join(t.TempDir(), "b")
	if err := a.WriteNode(dir, "b", []string{"10.0.0.8"}); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "node.crt")
	before, key := read(t, path), read(t, filepath.Join(dir, "node.key"))
	if err := a.Renew(path, "b.example.org"); err != nil {
		t.Fatal(err)
	}
	d, err := creds.Open(dir, creds.Node)
	if err != nil || before == read(t, path) || key != read(t, filepath.Join(dir, "node.key")) {
		t.Fatalf("after renewal: %v", err)
	}
	for _, host := range []string{"b", "10.0.0.8", "b.example.org", "localhost"} {
		if err := d.Leaf().VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	if Due(d.Leaf()) {
		t.Error("a new certificate is due")
	}
	again, err := a.Again(d.Leaf())
	if err = errors.Join(err, ReplaceCert(dir, again)); err != nil || read(t, path) != string(again) {
		t.Errorf("the new certificate is not in place: %v", err)
	}
	if err := ReplaceCert(dir, []byte(read(t, filepath.Join(a.Dir(), "client.crt")))); err == nil || read(t, path) != string(again) {
		t.Errorf("a certificate for another key: %v", err)
	}
	put0600(t, filepath.Join(dir, "torn"), []byte(before[:100]))
	for path, want := range map[string]string{
		filepath.Join(foreign.Dir(), "client.crt"): "is from another CA",
		filepath.Join(a.Dir(), "ca.crt"):           "is the certificate of a CA",
		filepath.Join(a.Dir(), "ca.key"):           "has no line BEGIN CERTIFICATE",
		filepath.Join(dir, "torn"):                 "has no line BEGIN CERTIFICATE",
		filepath.Join(dir, "nothing"):              "no such file",
	} {
		if err := a.Renew(path); err == nil || !strings.HasPrefix(err.Error(), path+": ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s: … %s", err, path, want)
		}
	}
	if err := a.Renew(filepath.Join(a.Dir(), "client.crt"), "localhost"); err == nil {
		t.Error("a client with a host")
	}
}

// What can be wrong with the directory of a CA, and what need not matter.
func TestOpen(t *testing.T) {
	foreign := newAuthority(t)
	for name, x := range map[string]struct {
		file    string
		content func(old string) string
		want    string // "": no error
	}{
		"BOM and CRLF":       {"ca.key", func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") }, ""},
		"UTF-16":             {"ca.crt", func(s string) string { return "\xfe\xff\x00" + strings.Join(strings.Split(s, ""), "\x00") }, "is in UTF-16"},
		"a second CA":        {"ca.crt", func(s string) string { return string(foreign.CA()) + s }, ""},
		"another CA":         {"ca.crt", func(string) string { return string(foreign.CA()) }, "does not belong to ca.key"},
		"empty key":          {"ca.key", func(string) string { return "" }, "has no line BEGIN PRIVATE KEY"},
		"cut key":            {"ca.key", func(s string) string { return s[:60] }, "has no line BEGIN PRIVATE KEY"},
		"damaged key":        {"ca.key", func(s string) string { return strings.Replace(s, "\nM", "\nA", 1) }, "cannot be read"},
		"key with password":  {"ca.key", func(s string) string { return strings.ReplaceAll(s, "PRIVATE", "ENCRYPTED PRIVATE") }, "has a password"},
		"certificate as key": {"ca.key", func(string) string { return string(foreign.CA()) }, "has no line BEGIN PRIVATE KEY"},
		"key as certificate": {"ca.crt", func(s string) string { return strings.ReplaceAll(s, "CERTIFICATE", "PRIVATE KEY") }, "has no line BEGIN CERTIFICATE"},
	} {
		a := newAuthority(t)
		path := filepath.Join(a.Dir(), x.file)
		put0600(t, path, []byte(x.content(read(t, path))))
		_, err := Open(a.Dir())
		if (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v, want %q", name, err, x.want)
		}
		if err != nil && strings.Contains(err.Error(), "BEGIN") && strings.Contains(err.Error(), "MIG") {
			t.Errorf("%s: the error repeats the key: %v", name, err)
		}
	}
	if _, err := Open(t.TempDir()); !errors.Is(err, ErrNoKey) {
		t.Errorf("an empty directory: %v", err)
	}
	file := filepath.Join(t.TempDir(), "file")
	put0600(t, file, nil)
	if _, err := Init(filepath.Join(file, "certs")); err == nil {
		t.Error("a CA below a file")
	}
}
