// Package monitoring has the alert rules for Prometheus and the dashboards for Grafana that `tidewire generate` writes.
//
// alerts.yaml is a complete file of rules. Options changes a few of its words. The dashboards are made from tables of
// panels: a panel has a title, a text that says what to do, and queries. In a query, {NODES} stands for a selector of
// the nodes that the dashboard shows.
package monitoring
