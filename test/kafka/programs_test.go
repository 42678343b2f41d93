package kafka

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// These clients are programs. KafkaJS has other codecs only with plugins. Debian's packages for Python are for /usr/bin/python3.
var (
	kafkaJS   = program("KafkaJS", []string{"none", "gzip"}, "node", "js/kafkajs.mjs")
	confluent = program("confluent-kafka", allCodecs, "/usr/bin/python3", "python/client.py")
	kcat      = program("kcat", allCodecs, "kcat")

	// Debian's librdkafka is too old for the newest request versions. deploy/tools/path installs the current one.
	librdkafka = program("current-librdkafka", allCodecs, "kafka-python3", "python/client.py")

	// Debian's Node.js is too old for @platformatic/kafka.
	platformatic = program("platformatic", allCodecs, "node", "js/platformatic.mjs")
)

// program returns a client that runs a command, which takes these arguments as kcat does:
//
//	-P -t TOPIC       produce the lines of standard input: KEY VALUE
//	-G GROUP TOPICS   print a line for each record until SIGTERM: TOPIC PARTITION OFFSET KEY VALUE HEADER
//	-X NAME=VALUE     a setting of librdkafka
func program(name string, codecs []string, command ...string) client {
	start := func(ctx context.Context, a access, settings []string, args ...string) (cmd *exec.Cmd, said *bytes.Buffer) {
		all := slices.Clone(command[1:])
		for _, s := range append(settingsOf(a), settings...) {
			all = append(all, "-X", s)
		}
		cmd, said = exec.CommandContext(ctx, command[0], append(all, args...)...), new(bytes.Buffer)
		cmd.Stderr, cmd.WaitDelay = said, harness.Timeout
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		return cmd, said
	}
	failed := func(err error, said *bytes.Buffer) error {
		return fmt.Errorf("%s: %w (make tools and make kafka-others install what it needs)\n%s", name, err, said)
	}
	produce := func(ctx context.Context, a access, topic, codec string, records []record) error {
		cmd, said := start(ctx, a, []string{"enable.idempotence=true", "compression.codec=" + codec},
			"-E", "-K", " ", "-H", headerName+"="+headerValue, "-P", "-t", topic)
		lines := new(bytes.Buffer)
		for _, r := range records {
			fmt.Fprintln(lines, r.key, r.value)
		}
		cmd.Stdin = lines
		if err := cmd.Run(); err != nil {
			return failed(err, said)
		}
		return nil
	}
	consume := func(ctx context.Context, a access, topics []string, group string, got func(record)) error {
		cmd, said := start(ctx, a, []string{"auto.offset.reset=earliest", "check.crcs=true", "heartbeat.interval.ms=100", "auto.commit.interval.ms=100"},
			append([]string{"-E", "-u", "-f", `%t %p %o %k %s %h\n`, "-G", group}, topics...)...)
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			return failed(err, said)
		}
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var r record
			if _, err := fmt.Sscan(lines.Text(), &r.topic, &r.partition, &r.offset, &r.key, &r.value, &r.header); err != nil {
				r = record{value: lines.Text()} // the scenario shows it
			}
			got(r)
		}
		if err := cmd.Wait(); !errors.Is(err, context.Canceled) {
			return failed(errors.Join(errors.New("it has ended"), err), said)
		}
		return nil
	}
	return client{name: name, codecs: codecs, idempotent: true, produce: produce, consume: consume}
}

// settingsOf returns an access as settings of librdkafka.
func settingsOf(a access) []string {
	settings := []string{"bootstrap.servers=" + strings.Join(a.seeds, ",")}
	switch {
	case a.token != "":
		settings = append(settings, "security.protocol=sasl_ssl", "ssl.ca.location="+a.ca, "sasl.mechanism=PLAIN", "sasl.username=token", "sasl.password="+a.token)
	case a.cert != "":
		settings = append(settings, "security.protocol=ssl", "ssl.ca.location="+a.ca, "ssl.certificate.location="+a.cert, "ssl.key.location="+a.key)
	}
	return settings
}
