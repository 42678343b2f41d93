package serve

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/deploy/monitoring"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// GenerateCommand returns `tidewire generate`.
func GenerateCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "generate",
		Short: "Write alert rules and dashboards for Prometheus and Grafana",
		Long:  "Write files for monitoring: alert rules for Prometheus, and dashboards for Grafana.",
		Example: "  tidewire generate alerts /etc/prometheus\n" +
			"  tidewire generate dashboards /var/lib/grafana/dashboards",
	}
	c.AddCommand(generateAlertsCommand(a), generateDashboardsCommand(a))
	return c
}

const (
	formatFiles      = "files"
	formatKubernetes = "kubernetes"
)

// generator has the flags that the generate commands share: where and how to write the files.
type generator struct {
	app     *cli.App
	options monitoring.Options
	format  string
	labels  []string
}

func (g *generator) addFlags(c *cobra.Command, object string) {
	f := c.Flags()
	g.format = formatFiles
	g.app.Choose(c, f, &g.format, "format", "", []string{formatFiles, formatKubernetes},
		"`FORMAT`: files, or kubernetes for "+object)
	f.StringArrayVar(&g.labels, "label", nil, "`NAME=VALUE` of a label of the Kubernetes object; repeatable")
	f.StringVar(&g.options.ClusterLabel,
		"cluster-label", "job", "`LABEL` in Prometheus that tells clusters apart, such as job or namespace")
}

// objectLabels are the values of --label.
func (g *generator) objectLabels() (map[string]string, error) {
	labels := make(map[string]string)
	for _, l := range g.labels {
		name, value, ok := strings.Cut(l, "=")
		if !ok || name == "" || strings.ContainsAny(l, " \t\r\n:\"\\") {
			return nil, fmt.Errorf("--label %q is not NAME=VALUE", l)
		}
		labels[name] = value
	}
	if len(labels) > 0 && g.format != formatKubernetes {
		return nil, errors.New("--label needs --format kubernetes")
	}
	return labels, nil
}

// write writes the files into the directory that args name, or prints the only file.
func (g *generator) write(c *cobra.Command, args []string, files ...monitoring.File) error {
	dir := "."
	if len(args) > 0 {
		dir = args[0]
	}
	if dir == "-" {
		if len(files) > 1 {
			return cli.Usage(c, errors.New("several files need a directory; only --format kubernetes puts them into one"))
		}
		fmt.Fprint(g.app.Out, files[0].Text)
		return nil
	}
	err := os.MkdirAll(dir, 0o755)
	for _, f := range files {
		path := filepath.Join(dir, f.Name)
		if err == nil {
			err = os.WriteFile(path, []byte(f.Text), 0o644)
		}
		if err != nil {
			return &problem.Error{ID: explain.NotWritten, What: path + " was not written", Err: err}
		}
		fmt.Fprintln(g.app.Out, path)
	}
	return nil
}

func generateAlertsCommand(a *cli.App) *cobra.Command {
	g := generator{app: a}
	c := &cobra.Command{
		Use:   "alerts [DIR]",
		Short: "Write alert rules for Prometheus",
		Long: `Write tidewire-alerts.yaml, a file with alert rules, into DIR or the current directory. If DIR
is -, the command prints it. A file of that name is replaced.

Each alert has a link to a page that says what it means and what to do.`,
		Example: "  tidewire generate alerts /etc/prometheus\n  tidewire generate alerts --job 'tidewire-.*' -\n" +
			"  tidewire generate alerts --format kubernetes --label release=prometheus - | kubectl apply -f -",
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			labels, err := g.objectLabels()
			if err != nil {
				return cli.Usage(c, err)
			}
			rules, err := monitoring.Alerts(g.options)
			if err != nil {
				return cli.Usage(c, err)
			}
			if g.format == formatKubernetes {
				rules = monitoring.PrometheusRule(rules, labels)
			}
			return g.write(c, args, monitoring.File{Name: "tidewire-alerts.yaml", Text: rules})
		},
	}
	g.addFlags(c, "a PrometheusRule")
	c.Flags().StringVar(&g.options.Job, "job", monitoring.DefaultJob, "`REGEXP` for the Prometheus jobs that scrape nodes")
	c.Flags().StringVar(&g.options.Runbooks,
		"runbooks", "", "`URL` of your copy of the page that says what to do (default the installed docs/runbooks.md)")
	return c
}

func generateDashboardsCommand(a *cli.App) *cobra.Command {
	g := generator{app: a}
	c := &cobra.Command{
		Use:   "dashboards [DIR]",
		Short: "Write dashboards for Grafana",
		Long: `Write three dashboards into DIR or the current directory: a cluster, its streams and consumers,
and a single node. Files of the same names are replaced. Grafana 10 or later can import them,
or load them from a directory. In Grafana you choose the Prometheus server, the cluster, nodes
and streams.`,
		Example: "  tidewire generate dashboards /var/lib/grafana/dashboards\n" +
			"  tidewire generate dashboards --format kubernetes --label grafana_dashboard=1 - | kubectl apply -f -",
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			labels, err := g.objectLabels()
			if err != nil {
				return cli.Usage(c, err)
			}
			files, err := monitoring.Dashboards(g.options)
			if err != nil {
				return cli.Usage(c, err)
			}
			if g.format == formatKubernetes {
				files = []monitoring.File{{Name: "tidewire-dashboards.yaml", Text: monitoring.ConfigMap(files, labels)}}
			}
			return g.write(c, args, files...)
		},
	}
	g.addFlags(c, "a ConfigMap")
	return c
}
