package serve

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const devLong = `Run a node for experiments. It listens on a loopback address, keeps its data in
./tidewire-data (or DIR), and creates a stream when a client publishes to a new subject. It
is as durable as any other node. Ctrl-C stops the node, and so does closing its terminal. If
you start it again with the same directory, it continues with the same data.

With --nodes, the command runs a cluster of several nodes, each as its own process. The
nodes use consecutive ports, beginning with that of --listen, and keep their data in
./tidewire-cluster (or DIR). You can kill a node and start it again while the others
continue; the command prints how.

With --tls, the nodes use TLS. The command makes a CA and certificates in certs in the data
directory, and prints how other commands use them. Later starts with this directory use them
too, also without --tls.

The flags of tidewire server work here too, except --dev and --insecure.`

const devExample = `  tidewire dev
  tidewire dev --temp                    # removes its data at the end
  tidewire dev --nodes 3                 # a cluster, on ports 7420, 7421 and 7422
  tidewire dev --tls                     # clients need a certificate or a token
  tidewire dev ./playground --listen 127.0.0.1:7421`

// DevCommand returns `tidewire dev`.
func DevCommand(a *cli.App) *cobra.Command {
	v := &server{
		app:      a,
		attended: true,
		defaults: map[string]string{
			"data":          "tidewire-data",
			"log.level":     "warn",
			"dev":           "true",
			"nats.listen":   "127.0.0.1:4222",
			"kafka.enabled": "true",
			"kafka.listen":  "127.0.0.1:9092",
		},
	}
	var temp, secure bool
	var nodes int
	c := &cobra.Command{
		Use:     "dev [DIR]",
		Short:   "Run a node for experiments",
		Long:    devLong,
		Example: devExample,
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) (errOut error) {
			if nodes > 1 {
				v.defaults["data"] = "tidewire-cluster"
			}
			named := c.Flags().Changed("data")
			switch {
			case temp && (named || len(args) > 0):
				return cli.Usage(c, errors.New("--temp creates its own directory: leave out DIR and --data"))
			case named && len(args) > 0:
				return cli.Usage(c, errors.New("--data and DIR both name the directory: give one of them"))
			case len(args) > 0:
				v.fixed = append(v.fixed, config.Given{Key: "data", Value: args[0], Origin: "DIR"})
			case temp:
				dir, err := os.MkdirTemp("", "tidewire-dev-*")
				if err != nil {
					return &problem.Error{ID: explain.NoTemporary, What: "cannot create a temporary directory", Err: err}
				}
				v.fixed = append(v.fixed, config.Given{Key: "data", Value: dir, Origin: "--temp"})
				defer func() { errOut = errors.Join(errOut, os.RemoveAll(dir)) }()
			}
			v.fixed = append(v.fixed, config.Given{Key: "dev", Value: "true", Origin: "dev"})
			defer func() {
				if errOut == nil && temp {
					fmt.Fprintf(a.Out, "stopped; data removed\n")
				} else if errOut == nil {
					fmt.Fprintf(a.Out, "stopped; data kept in %s\n", v.data)
				}
			}()
			if c.Flags().Changed("nodes") && nodes != 1 {
				return v.runNodes(c, nodes, temp, secure)
			}
			if err := v.secureDev(c, secure); err != nil {
				return err
			}
			return v.run(c, func(n *broker.Node) { v.welcome(n, temp) })
		},
	}
	c.Flags().BoolVar(&temp, "temp", false, "keep the data in a temporary directory, and remove it at the end")
	c.Flags().BoolVar(&secure, "tls", false, "use TLS, with certificates that the command makes in the data directory")
	c.Flags().IntVar(&nodes, "nodes", 1, "number of nodes to run as one cluster")
	v.flags(c, "dev", "insecure")
	c.Flags().VisitAll(func(f *pflag.Flag) { // these flags work, but would fill a page of help that few users of dev need
		sections := []string{"autopilot-", "kafka-group-", "limits-", "memory-", "timeouts-", "streams-", "storage-",
			"telemetry-"}
		for _, section := range sections {
			if strings.HasPrefix(f.Name, section) || strings.HasSuffix(f.Name, "-external") {
				f.Hidden = true
			}
		}
	})
	return c
}

// welcome prints the address and data directory of the node, and commands to try.
func (v *server) welcome(n *broker.Node, temp bool) {
	dir, err := filepath.Abs(v.data)
	if err != nil {
		dir = v.data
	}
	fate := "kept"
	if temp {
		fate = "removed at the end"
	}
	others := ""
	if a := n.NATSAddr(); a != nil {
		others = fmt.Sprintf("  nats     %s, for NATS clients\n", a)
	} else if v.nats != "" {
		others = fmt.Sprintf("  nats     not served: %s is in use\n", v.nats)
	}
	if a := n.KafkaAddr(); a != nil {
		others += fmt.Sprintf("  kafka    %s, for Kafka clients\n", a)
	}
	at := prose.QuoteArg(v.app.Self)
	if addr := n.Addr().String(); addr != cli.DefaultServer {
		at += " --server " + prose.QuoteArg(addr)
	}
	fmt.Fprintf(v.app.Out, `Tidewire is ready.

  address  %s
%[7]s%[6]s  data     %[2]s (%[3]s)
  acks     after fsync on 1 of 1

Try these commands in another terminal:

%[5]s  %[4]s pub orders.new 'hello'       publish a record, which also creates the stream
  %[4]s sub 'orders.>'               read this record and all later ones
  %[4]s stream ls                    list the streams
  %[4]s bench pub                    measure how fast the node is

Ctrl-C stops the node.
`, n.Addr(), dir, fate, at, v.certsAdvice(), others, v.consoleLine(n.AdminAddr().String()))
}

// consoleLine is the line of the welcome that says where the console of the node at address is. It is empty if the
// console is off.
func (v *server) consoleLine(address string) string {
	if !v.console {
		return ""
	}
	scheme := "http"
	if v.certs != "" {
		scheme = "https"
	}
	return fmt.Sprintf("  console  %s://%s/console\n", scheme, address)
}
