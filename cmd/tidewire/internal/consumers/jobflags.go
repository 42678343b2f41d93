package consumers

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// jobFlags select failed jobs and dead letters, for the commands failed, redrive and discard.
type jobFlags struct {
	reason, subject, key, stream string
	most                         uint64 // 0: all

	partitionFlag, offsetFlag uint64
	partition                 *uint32 // set by check
	offset                    *uint64 // set by check
}

// add adds the flags to c. countUsage describes --count.
func (j *jobFlags) add(c *cobra.Command, countUsage string) {
	f := c.Flags()
	f.StringVar(&j.key, "key", "", "only jobs with this `KEY`")
	f.StringVar(&j.reason, "reason", "", "only jobs whose reason contains `TEXT`")
	f.StringVar(&j.subject, "subject", "", "only jobs whose subject `FILTER` matches")
	f.StringVar(&j.stream, "stream", "", "only jobs from the stream `NAME`")
	f.Uint64Var(&j.partitionFlag, "partition", 0, "only jobs from partition `N`")
	f.Uint64Var(&j.offsetFlag, "offset", 0, "only the job at offset `N` of its partition")
	f.Uint64Var(&j.most, "count", 0, countUsage)
}

// check returns a usage error if a flag is not valid.
func (j *jobFlags) check(a *cli.App, c *cobra.Command) error {
	f := c.Flags()
	if j.subject != "" {
		if err := wire.ValidFilter(j.subject); err != nil {
			return cli.Usage(c, err)
		}
		a.WarnOfComma(j.subject, cli.UseWildcard)
	}
	switch {
	case f.Changed("count") && j.most == 0:
		return cli.Usage(c, errors.New("--count 0 would select nothing"))
	case j.partitionFlag > math.MaxUint32:
		return cli.Usage(c, fmt.Errorf("there is no partition %d", j.partitionFlag))
	}
	if f.Changed("partition") {
		j.partition = new(uint32(j.partitionFlag))
	}
	if f.Changed("offset") {
		j.offset = &j.offsetFlag
	}
	return nil
}

// none says that the command has found no job.
func (j *jobFlags) none() string {
	if j.selectsRecords() || j.reason != "" || j.subject != "" {
		return "no failed job or dead letter matches the flags"
	}
	return "there are no failed jobs or dead letters"
}

// selectsRecords reports whether a flag is set that a node of 0.3.0 would ignore.
func (j *jobFlags) selectsRecords() bool {
	return j.key != "" || j.stream != "" || j.partition != nil || j.offset != nil
}

// limit caps a number of jobs at --count.
func (j *jobFlags) limit(jobs uint64) uint64 { return min(jobs, cmp.Or(j.most, jobs)) }

type deadLettersJSON struct {
	Reason     string `json:"reason" doc:"what the last worker said"`
	Subject    string `json:"subject" doc:"the subject of the records"`
	Count      uint64 `json:"count" doc:"number of dead letters or failed jobs"`
	FailedJobs bool   `json:"failed_jobs,omitempty" doc:"they are failed jobs, and no dead letters"`
	OnlyLetter bool   `json:"only_letter,omitempty" doc:"their records are gone, so a redrive needs --republish"`
}

// jobGroups sums up the pages of a preview.
type jobGroups struct {
	counts                   map[deadLettersJSON]uint64 // by the fields other than Count
	failed, letters, orphans uint64                     // orphans are the letters with OnlyLetter
}

func (g *jobGroups) add(page []*adminv1.DeadLetters) {
	if g.counts == nil {
		g.counts = make(map[deadLettersJSON]uint64)
	}
	for _, l := range page {
		kind := deadLettersJSON{Reason: l.Reason, Subject: l.Subject, FailedJobs: l.FailedJobs, OnlyLetter: l.OnlyLetter}
		g.counts[kind] += l.Count
		if l.FailedJobs {
			g.failed += l.Count
		} else {
			g.letters += l.Count
		}
		if l.OnlyLetter {
			g.orphans += l.Count
		}
	}
}

// sorted returns the groups, the largest first.
func (g *jobGroups) sorted() []deadLettersJSON {
	all := []deadLettersJSON{}
	for kind, count := range g.counts {
		kind.Count = count
		all = append(all, kind)
	}
	slices.SortFunc(all, func(a, b deadLettersJSON) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Subject, b.Subject),
			cmp.Compare(a.text(), b.text()))
	})
	return all
}

// plural returns n with the noun that fits the jobs: failed jobs, dead letters, or jobs if there are both.
func (g *jobGroups) plural(n uint64) string {
	switch {
	case g.letters == 0:
		return prose.Plural(n, "failed job")
	case g.failed == 0:
		return prose.Plural(n, "dead letter")
	}
	return prose.Plural(n, "job")
}

// done returns a phrase such as "2 failed jobs were redriven".
func (g *jobGroups) done(n uint64, verb string) string {
	if n == 1 {
		return g.plural(n) + " was " + verb
	}
	return g.plural(n) + " were " + verb
}

func (l *deadLettersJSON) text() string {
	what := prose.Plural(l.Count, "dead letter")
	if l.FailedJobs {
		what = prose.Plural(l.Count, "failed job")
	}
	what += " with subject " + l.Subject
	if l.OnlyLetter {
		what += ", to be published again"
	}
	return what + ": " + cmp.Or(l.Reason, "no reason known")
}

// lettersText lists the groups.
func lettersText(all []deadLettersJSON) string {
	var s strings.Builder
	for i := range all {
		if i == cli.MostParts {
			fmt.Fprintf(&s, "  and %s more\n", prose.Plural(len(all)-cli.MostParts, "reason"))
			break
		}
		fmt.Fprintf(&s, "  %s\n", prose.Printable(all[i].text()))
	}
	return s.String()
}

// stepResult is what one request of a redrive or a discard has done.
type stepResult struct {
	handled uint32
	token   string // of the next request
	more    bool
}

// inSteps calls step until it has handled wanted jobs, or has come to the end. step handles at most count jobs from a
// page token on. The result is how many were handled, also after an error.
func inSteps(wanted uint64, most uint32, step func(count uint32, token string) (stepResult, error)) (done uint64, err error) {
	last := stepResult{more: true}
	for err == nil && last.more && done < wanted {
		last, err = step(uint32(min(wanted-done, uint64(most))), last.token)
		done += uint64(last.handled)
	}
	return done, err
}
