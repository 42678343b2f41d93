package mirror

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

const password = "hush,hush@1"

func TestPasswords(t *testing.T) {
	m := newMoving(t, 1, nil, kfake.EnableSASL(), kfake.Superuser("PLAIN", "plain", password),
		kfake.Superuser("SCRAM-SHA-256", "scram-sha-256", password), kfake.Superuser("SCRAM-SHA-512", "scram-sha-512", password))
	m.connect(kgo.SASL(plain.Auth{User: "plain", Pass: password}.AsMechanism()))
	address, env := m.from, m.env
	run := func(code int, words string, args ...string) {
		t.Helper()
		if said := m.ends(m.mirror(append(args, "--once")...), code, words); strings.Contains(said, "hush") {
			t.Errorf("the command shows the password:\n%s", said)
		}
	}
	run(1, "no connection to kafka://"+address)
	for _, mechanism := range []string{"plain", "scram-sha-256", "scram-sha-512"} {
		m.produce(&kgo.Record{})
		m.from = mechanism + ":" + password + "@" + address
		run(0, "copied 1 record", "--kafka-sasl", mechanism)
		m.from = mechanism + ":hush@" + address
		run(1, "no connection to kafka://"+address, "--kafka-sasl", mechanism)
	}
	run(2, "--kafka-sasl must be plain, scram-sha-256 or scram-sha-512")
	m.from = "plain:hush%@" + address
	run(2, "is not a kafka:// or kafka+tls:// URL")
	m.from = address
	run(2, "set KAFKA_USER and KAFKA_PASSWORD", "--kafka-sasl", "plain")
	m.env = append(slices.Clip(env), "KAFKA_SASL=SCRAM-SHA-512", "KAFKA_USER=scram-sha-512", "KAFKA_PASSWORD="+password)
	run(0, "up to date")
	if got := m.stream().Source; got != "kafka://"+address {
		t.Errorf("the target has stored the source %s", got)
	}
	m.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	run(1, "permission denied: the settings of the topic (DescribeConfigs)")
}

// Both sides use TLS. The source asks for a certificate, and the target gets a certificate or a token.
func TestCertificates(t *testing.T) {
	config := &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	m := newMoving(t, 1, nil, kfake.TLS(config)) // nobody has connected yet
	dir := filepath.Join(t.TempDir(), "certs")
	ca, cert, key := filepath.Join(dir, "ca.crt"), filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key")
	m.ok("cert", "init", "--certs", dir)
	m.ok("cert", "node", "old", "--host", "127.0.0.1", "--certs", dir)
	pem, err := os.ReadFile(ca)
	m.must(err)
	config.ClientCAs.AppendCertsFromPEM(pem)
	server, err := tls.LoadX509KeyPair(filepath.Join(dir, "nodes/old/node.crt"), filepath.Join(dir, "nodes/old/node.key"))
	m.must(err)
	config.Certificates = []tls.Certificate{server}
	client, err := tls.LoadX509KeyPair(cert, key)
	m.must(err)
	secure := kgo.DialTLSConfig(&tls.Config{RootCAs: config.ClientCAs, Certificates: []tls.Certificate{client}})
	m.connect(secure)
	m.ownNode(true, "--certs", dir)
	m.produce(numbered(0, "record", 5)...)

	m.ends(m.start("mirror", m.topic, "--from", "kafka+tls://"+m.from, "--certs", dir), 1, "unknown authority")
	m.ends(m.mirror("--certs", dir, "--kafka-ca", ca), 1, "no connection to")
	m.ends(m.mirror("--certs", dir, "--kafka-ca", key), 2, "has no certificate")
	m.ends(m.mirror("--certs", dir, "--kafka-cert", cert), 2, "give both")
	token := filepath.Join(t.TempDir(), "token")
	created := m.start("token", "create", "admin", "--certs", dir)
	m.must(os.WriteFile(token, []byte(tokenIn(m.ends(created, 0))), 0o600))
	for group, proof := range map[string][]string{"by-certificate": {"--certs", dir}, "by-token": {"--token-file", token}} {
		m.commit(group, map[int32]int64{0: 3})
		m.ends(m.mirror(append(proof, "--once", "--kafka-ca", ca, "--kafka-cert", cert, "--kafka-key", key)...), 0, "up to date")
		m.hasOffsets(group, map[int32]int64{0: 3}, secure)
	}
}

// tokenIn returns the longest word of a command's output.
func tokenIn(said string) string {
	return slices.MaxFunc(strings.Fields(said), func(a, b string) int { return len(a) - len(b) })
}
