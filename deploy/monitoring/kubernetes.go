package monitoring

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// PrometheusRule wraps a file of alert rules in an object for the Prometheus Operator.
func PrometheusRule(rules string, labels map[string]string) string {
	return header("monitoring.coreos.com/v1", "PrometheusRule", "tidewire-alerts", labels) + "spec:\n" + indent(rules, "  ")
}

// ConfigMap wraps files in a ConfigMap.
func ConfigMap(files []File, labels map[string]string) string {
	var b strings.Builder
	b.WriteString(header("v1", "ConfigMap", "tidewire-dashboards", labels) + "data:\n")
	for _, f := range files {
		fmt.Fprintf(&b, "  %s: |\n%s", f.Name, indent(f.Text, "    "))
	}
	return b.String()
}

// header returns the first lines of a Kubernetes object in YAML, up to the end of its metadata.
func header(version, kind, name string, labels map[string]string) string {
	s := fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata:\n  name: %s\n", version, kind, name)
	if len(labels) > 0 {
		s += "  labels:\n"
	}
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		s += fmt.Sprintf("    %s: %q\n", k, labels[k])
	}
	return s
}

func indent(text, by string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if line != "\n" {
			b.WriteString(by)
		}
		b.WriteString(line)
	}
	return b.String()
}
