package diagnose

import (
	"fmt"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Proto returns the findings for the admin API.
func (all Findings) Proto() (out []*adminv1.Finding) {
	for i := range all {
		f := &all[i]
		one := &adminv1.Finding{
			Level:   f.Level,
			Kind:    f.Kind,
			About:   f.About,
			What:    f.What,
			Why:     f.Why,
			Streams: f.Streams,
			Nodes:   f.Nodes,
		}
		for _, do := range f.Do {
			one.Remedies = append(one.Remedies, &adminv1.Remedy{Text: do.Text, Command: do.Command})
		}
		out = append(out, one)
	}
	return out
}

// FindingsOf is the reverse of Findings.Proto.
func FindingsOf(all []*adminv1.Finding) Findings {
	out := Findings{}
	for _, f := range all {
		one := Finding{
			Level:   f.Level,
			Kind:    f.Kind,
			About:   f.About,
			What:    f.What,
			Why:     f.Why,
			Streams: f.Streams,
			Nodes:   f.Nodes,
			Do:      []Remedy{},
		}
		for _, do := range f.Remedies {
			one.Do = append(one.Do, Remedy{Text: do.Text, Command: do.Command})
		}
		out = append(out, one)
	}
	return out
}

// Problems returns the findings that unsettle the cluster, as GetCluster has them.
func (all Findings) Problems() (texts []string, details []*adminv1.Problem) {
	for _, f := range all.Unsettling() {
		p := &adminv1.Problem{Kind: f.Kind, Text: f.Text()}
		_, _ = fmt.Sscanf(f.About, "node %d", &p.Node) // stays 0 for anything else
		texts = append(texts, p.Text)
		details = append(details, p)
	}
	return texts, details
}

// Proto returns the report for the admin API.
func (r *Report) Proto() *adminv1.Report {
	return &adminv1.Report{About: r.About, Ok: r.OK, State: r.State, Findings: r.Findings.Proto(), Checked: r.Checked}
}

// ReportOf is the reverse of Report.Proto.
func ReportOf(r *adminv1.Report) *Report {
	return &Report{
		About:    r.GetAbout(),
		OK:       r.GetOk(),
		State:    r.GetState(),
		Findings: FindingsOf(r.GetFindings()),
		Checked:  r.GetChecked(),
	}
}
