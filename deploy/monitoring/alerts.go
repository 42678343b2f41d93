package monitoring

import (
	_ "embed" // for alerts.yaml
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

//go:embed alerts.yaml
var alerts string

// Runbooks is the page with a chapter for each alert, where the packages and the image install it.
const Runbooks = "file:///usr/share/doc/tidewire/docs/runbooks.md"

// DefaultJob matches the job tidewire, and the jobs of the Helm chart. The Prometheus operator names these after a
// service, such as tidewire-nodes.
const DefaultJob = "tidewire|.*tidewire.*-nodes"

// Options adapt the alert rules and dashboards to a Prometheus server.
type Options struct {
	// Job is a regular expression for the names of the Prometheus jobs that scrape nodes. Default DefaultJob.
	Job string
	// ClusterLabel is the label that distinguishes clusters. Default "job"; the rules then also group by namespace.
	ClusterLabel string
	// Runbooks is the address of the page with the runbooks. Default Runbooks.
	Runbooks string
}

var labelName = regexp.MustCompile(`^[a-zA-Z_][a-zA-Z0-9_]*$`)

func (o Options) withDefaults() (Options, error) {
	set := func(s *string, to string) {
		if *s == "" {
			*s = to
		}
	}
	set(&o.Job, DefaultJob)
	set(&o.ClusterLabel, "job")
	set(&o.Runbooks, Runbooks)
	if _, err := regexp.Compile(o.Job); err != nil || strings.ContainsAny(o.Job, "\r\n") {
		return o, fmt.Errorf("the job %q is not a regular expression", o.Job)
	}
	if !labelName.MatchString(o.ClusterLabel) {
		return o, fmt.Errorf("%q is not the name of a label", o.ClusterLabel)
	}
	if strings.ContainsAny(o.Runbooks, " \t\r\n#") {
		return o, fmt.Errorf("the address %q has a space or a #", o.Runbooks)
	}
	return o, nil
}

// Alerts returns the file with the alert rules.
func Alerts(o Options) (string, error) {
	o, err := o.withDefaults()
	if err != nil {
		return "", err
	}
	cluster := o.ClusterLabel
	if cluster == "job" {
		cluster = "job, namespace" // releases with the same name have the same job
	}
	// alerts.yaml is written for the default options, so replace each default where it appears.
	return strings.NewReplacer(
		"job=~"+strconv.Quote(DefaultJob), "job=~"+strconv.Quote(o.Job),
		"(job, namespace", "("+cluster,
		"(job, cluster", "("+o.ClusterLabel+", cluster",
		"$labels.job", "$labels."+o.ClusterLabel,
		Runbooks, o.Runbooks,
	).Replace(alerts), nil
}
