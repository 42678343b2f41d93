package copies

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/mirror"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// kafkaFlags say how a mirror connects to a Kafka source.
type kafkaFlags struct{ sasl, ca, cert, key string }

const kafkaMechanisms = "plain, scram-sha-256 or scram-sha-512"

func (k *kafkaFlags) add(f *pflag.FlagSet) {
	f.StringVar(&k.sasl, "kafka-sasl", "", "SASL `MECHANISM`: "+kafkaMechanisms+"; default: KAFKA_SASL")
	f.StringVar(&k.ca, "kafka-ca", "", "`FILE` with the CA of a Kafka source; default: KAFKA_CA, or those of this machine")
	f.StringVar(&k.cert, "kafka-cert", "", "`FILE` with your certificate for a Kafka source; default: KAFKA_CERT")
	f.StringVar(&k.key, "kafka-key", "", "`FILE` with the key of that certificate; default: KAFKA_KEY")
}

// openKafka connects to both sides in Kafka's protocol, and sets a topic as the source of m. where is the value of
// --from without credentials, for messages.
func (s *mirrorSides) openKafka(ctx context.Context, m *mirror.Mirror, where string) error {
	from, ok := parseKafkaURL(s.from)
	if !ok {
		return &problem.Error{
			ID:   explain.BadAddress,
			What: "--from " + where + " is not a kafka:// or kafka+tls:// URL",
			Code: problem.ExitUsage,
			Todo: "write kafka://HOST:PORT,HOST:PORT, and give a password with special characters as KAFKA_PASSWORD",
		}
	}
	const todo = "check the URL and the credentials; `tidewire mirror --help` says how to give them"
	options, err := s.kafka.options(from, s.target.App.Getenv)
	if err != nil {
		return &problem.Error{
			ID:   explain.MirrorFailed,
			What: "cannot connect to " + where,
			Err:  err,
			Code: problem.ExitUsage,
			Todo: todo,
		}
	}
	source, err := mirror.NewKafka(from.brokers, s.target.Timeout, options...)
	if err == nil {
		s.closers = append(s.closers, source.Close)
		err = source.Ping(ctx)
	}
	if err != nil {
		return &problem.Error{ID: explain.NotConnected, What: "no connection to " + where, Err: err, Todo: todo}
	}
	targets := cli.HostPorts(s.target.Address())
	m.TargetKafka, err = mirror.NewKafka(targets, s.target.Timeout, kafkaOptions(s.target.Proof)...)
	if err != nil {
		return err
	}
	s.closers = append(s.closers, m.TargetKafka.Close)
	m.Source = mirror.FromKafka(source, m.Name)
	return nil
}

// kafkaURL is kafka[+tls]://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]...].
type kafkaURL struct {
	secure         bool
	user, password string
	brokers        []string
}

// parseKafkaURL parses the value of --from. It returns a bool and no error, because an error might show the password.
func parseKafkaURL(text string) (u kafkaURL, ok bool) {
	scheme, rest, _ := strings.Cut(text, "://")
	u.secure = scheme == "kafka+tls"
	if !u.secure && scheme != "kafka" {
		return u, false
	}
	if at := strings.LastIndex(rest, "@"); at >= 0 {
		user, password, _ := strings.Cut(rest[:at], ":")
		var userErr, passwordErr error
		u.user, userErr = url.PathUnescape(user)
		u.password, passwordErr = url.PathUnescape(password)
		rest = rest[at+1:]
		if userErr != nil || passwordErr != nil || strings.Contains(password, "://") {
			return u, false
		}
	}
	for one := range strings.SplitSeq(rest, ",") {
		one = strings.TrimPrefix(strings.TrimSpace(one), scheme+"://")
		parsed, err := url.Parse("//" + one)
		if err != nil || parsed.Host != one || parsed.Hostname() == "" {
			return u, false
		}
		port := cmp.Or(parsed.Port(), "9092")
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return u, false
		}
		u.brokers = append(u.brokers, net.JoinHostPort(parsed.Hostname(), port))
	}
	return u, true
}

// options returns the options for TLS and SASL. A CA or a certificate turns TLS on, as for NATS.
func (k *kafkaFlags) options(from kafkaURL, getenv func(string) string) (options []kgo.Opt, err error) {
	ca := cmp.Or(k.ca, getenv("KAFKA_CA"))
	cert := cmp.Or(k.cert, getenv("KAFKA_CERT"))
	key := cmp.Or(k.key, getenv("KAFKA_KEY"))
	if from.secure || ca != "" || cert != "" || key != "" {
		config, err := kafkaTLS(ca, cert, key)
		if err != nil {
			return nil, err
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	name := strings.ToLower(cmp.Or(k.sasl, getenv("KAFKA_SASL")))
	user := cmp.Or(from.user, getenv("KAFKA_USER"))
	password := cmp.Or(from.password, getenv("KAFKA_PASSWORD"))
	if name == "" && user == "" && password == "" {
		return options, nil
	}
	mechanism, known := map[string]sasl.Mechanism{
		"plain":         plain.Auth{User: user, Pass: password}.AsMechanism(),
		"scram-sha-256": scram.Auth{User: user, Pass: password}.AsSha256Mechanism(),
		"scram-sha-512": scram.Auth{User: user, Pass: password}.AsSha512Mechanism(),
	}[name]
	switch {
	case !known: // there is no default, because plain shows the password to the broker
		return nil, errors.New("--kafka-sasl must be " + kafkaMechanisms)
	case user == "" || password == "":
		return nil, errors.New("SASL needs a user and a password: set KAFKA_USER and KAFKA_PASSWORD")
	}
	return append(options, kgo.SASL(mechanism)), nil
}

// kafkaTLS reads the files for TLS. Each name may be empty.
func kafkaTLS(ca, cert, key string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		pem, err := os.ReadFile(ca)
		if err != nil {
			return nil, fmt.Errorf("--kafka-ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("--kafka-ca: %s has no certificate in PEM", ca)
		}
	}
	if (cert == "") != (key == "") {
		return nil, errors.New("give both --kafka-cert and --kafka-key")
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("--kafka-cert and --kafka-key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// kafkaOptions returns the TLS and SASL options for connecting to Tidewire nodes in Kafka's protocol. p may be nil.
func kafkaOptions(p *cli.Proof) []kgo.Opt {
	if p == nil {
		return nil
	}
	options := []kgo.Opt{kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		config := p.TLS(address, "")
		config.NextProtos = nil
		return (&tls.Dialer{Config: config}).DialContext(ctx, network, address)
	})}
	if p.HasToken() {
		authenticate := func(ctx context.Context) (plain.Auth, error) { // also called for each re-authentication
			token, err := p.Token(ctx)
			return plain.Auth{User: "token", Pass: token}, err
		}
		options = append(options, kgo.SASL(plain.Plain(authenticate)))
	}
	return options
}
