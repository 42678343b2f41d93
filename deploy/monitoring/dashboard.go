package monitoring

import (
	"encoding/json"
	"fmt"
	"strings"
)

// File is a file with its name.
type File struct{ Name, Text string }

// dashboard is one page of Grafana.
type dashboard struct {
	name, title, help string
	variables         []variable // after the data source and the cluster
	rows              []row
}

// variable is a choice at the top of a dashboard. Its values are those of a label of a metric.
type variable struct {
	name, title, label, metric string
	many                       bool // several values, or all
}

type row struct {
	title  string
	panels []panel
}

// panel shows the results of queries.
type panel struct {
	title, help string
	kind        string // "": lines over time; stat: one number; table: a row for each series
	unit        string // as Grafana names it
	steps       []step // colours by value; none: no colours
	queries     []query
}

// step is the colour of values from a limit on.
type step struct {
	from  float64
	color string
}

// query is an expression of PromQL. name is the legend, or the title of the column in a table.
type query struct{ name, expr string }

// redAboveZero are the thresholds for a number that should be 0.
var redAboveZero = []step{{from: 0, color: "green"}, {from: 0.001, color: "red"}}

const (
	columns = 24 // of Grafana's grid
	numbers = 6  // how many numbers stand side by side
	schema  = 39 // of Grafana 10 and later; newer versions convert it
)

// Dashboards returns the dashboards, as Grafana imports them.
func Dashboards(o Options) ([]File, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	var files []File
	for _, d := range []dashboard{clusterDashboard, streamsDashboard, nodeDashboard} {
		b, err := json.MarshalIndent(d.model(o.ClusterLabel), "", "  ")
		if err != nil {
			return nil, err
		}
		files = append(files, File{Name: "tidewire-" + d.name + ".json", Text: string(b) + "\n"})
	}
	return files, nil
}

// object is a JSON object.
type object = map[string]any

var source = object{"type": "prometheus", "uid": "${datasource}"}

// model returns the dashboard in Grafana's JSON model. It lays the panels out from left to right, row by row.
func (d *dashboard) model(clusterLabel string) object {
	nodes := clusterLabel + `="$cluster"`
	variables := []object{{
		"type":    "datasource",
		"name":    "datasource",
		"label":   "Prometheus",
		"query":   "prometheus",
		"refresh": 1,
	},
		variable{name: "cluster", title: "Cluster", label: clusterLabel, metric: "tidewire_build_info"}.model("")}
	for _, v := range d.variables {
		variables = append(variables, v.model(nodes))
		if v.label == "instance" {
			nodes += `, instance="$node"`
		}
	}
	var panels []object
	y := 0
	add := func(width, height, x int, o object) {
		o["id"] = len(panels) + 1
		o["gridPos"] = object{"x": x, "y": y, "w": width, "h": height}
		panels = append(panels, o)
	}
	for _, r := range d.rows {
		add(columns, 1, 0, object{"type": "row", "title": r.title, "collapsed": false, "panels": []object{}})
		y++
		x := 0
		height := 0 // of the last panel
		for _, p := range r.panels {
			width, high := columns/2, 8
			switch p.kind {
			case "stat":
				width, high = columns/numbers, 4
			case "table":
				width = columns
			}
			if x+width > columns {
				x = 0
				y += height
			}
			add(width, high, x, p.model(nodes))
			x += width
			height = high
		}
		y += height
	}
	return object{
		"uid":           "tidewire-" + d.name,
		"title":         d.title,
		"description":   d.help,
		"tags":          []string{"tidewire"},
		"schemaVersion": schema,
		"editable":      true,
		"graphTooltip":  1,
		"refresh":       "30s",
		"time":          object{"from": "now-3h", "to": "now"},
		"timezone":      "browser",
		"templating":    object{"list": variables},
		"annotations":   object{"list": []object{}},
		"panels":        panels,
		"links": []object{{
			"type":        "dashboards",
			"title":       "Tidewire",
			"icon":        "external link",
			"tooltip":     "",
			"tags":        []string{"tidewire"},
			"asDropdown":  false,
			"targetBlank": false,
			"includeVars": true,
			"keepTime":    true,
		}},
	}
}

// model returns the variable in Grafana's JSON model. nodes is a label selector that limits its values, or "".
func (v variable) model(nodes string) object {
	ask := fmt.Sprintf("label_values(%s, %s)", v.metric, v.label)
	if nodes != "" {
		ask = fmt.Sprintf("label_values(%s{%s}, %s)", v.metric, nodes, v.label)
	}
	o := object{
		"type":       "query",
		"name":       v.name,
		"label":      v.title,
		"datasource": source,
		"definition": ask,
		"query":      object{"query": ask, "refId": "values"},
		"refresh":    2,
		"sort":       1,
	}
	if v.many {
		o["multi"], o["includeAll"], o["allValue"] = true, true, ".*"
		o["current"] = object{"text": []string{"All"}, "value": []string{"$__all"}}
	}
	return o
}

// model returns the panel in Grafana's JSON model. The label selector nodes replaces NODES in its queries.
func (p *panel) model(nodes string) object {
	var targets []object
	for i, q := range p.queries {
		t := object{
			"refId":        string(rune('A' + i)),
			"datasource":   source,
			"expr":         strings.ReplaceAll(q.expr, "NODES", nodes),
			"legendFormat": q.name,
		}
		switch p.kind {
		case "stat":
			t["instant"], t["range"] = true, false
		case "table":
			t["instant"], t["range"], t["format"] = true, false, "table"
		default:
			t["range"] = true
		}
		targets = append(targets, t)
	}
	defaults := object{"unit": p.unit, "min": 0}
	if p.steps != nil {
		steps := []object{{"color": p.steps[0].color, "value": nil}} // the first colour is that of all lower values too
		for _, s := range p.steps[1:] {
			steps = append(steps, object{"color": s.color, "value": s.from})
		}
		defaults["thresholds"] = object{"mode": "absolute", "steps": steps}
		defaults["color"] = object{"mode": "thresholds"}
	} else { // otherwise Grafana would show everything above 80 in red
		defaults["color"] = object{"mode": "fixed", "fixedColor": "text"}
	}
	o := object{"type": p.kind, "title": p.title, "description": p.help, "datasource": source, "targets": targets}
	config := object{"defaults": defaults, "overrides": []object{}}
	o["fieldConfig"] = config
	switch p.kind {
	case "stat":
		text := "value"
		if p.unit == "" { // the legend is the text
			text = "name"
		}
		o["options"] = object{
			"graphMode":              "none",
			"colorMode":              "value",
			"justifyMode":            "auto",
			"textMode":               text,
			"wideLayout":             true,
			"showPercentChange":      false,
			"percentChangeColorMode": "standard",
			"orientation":            "auto",
			"reduceOptions":          object{"calcs": []string{"lastNotNull"}, "values": false, "fields": ""},
		}
	case "table":
		names := object{}
		units := []object{}
		for i, q := range p.queries {
			title, unit, _ := strings.Cut(q.name, "|")
			column := fmt.Sprintf("Value #%c", 'A'+i)
			if len(p.queries) == 1 { // Grafana adds the letter only to tell queries apart
				column = "Value"
			}
			names[column] = title
			if unit != "" {
				units = append(units, object{
					"matcher":    object{"id": "byName", "options": title},
					"properties": []object{{"id": "unit", "value": unit}},
				})
			}
		}
		config["overrides"] = units
		o["options"] = object{"showHeader": true, "frameIndex": 0}
		o["transformations"] = []object{
			{"id": "merge", "options": object{}},
			{"id": "organize", "options": object{"excludeByName": object{"Time": true}, "renameByName": names}},
		}
	default:
		o["type"] = "timeseries"
		o["options"] = object{
			"legend":  object{"displayMode": "list", "placement": "bottom", "showLegend": true, "calcs": []string{}},
			"tooltip": object{"mode": "multi", "sort": "desc"},
		}
		defaults["color"] = object{"mode": "palette-classic"}
		style := object{"fillOpacity": 10, "showPoints": "never"}
		if len(p.steps) > 1 {
			style["thresholdsStyle"] = object{"mode": "dashed"}
		}
		defaults["custom"] = style
	}
	return o
}
