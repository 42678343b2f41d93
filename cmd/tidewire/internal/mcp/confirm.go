package mcp

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

const (
	previewLifetime = 10 * time.Minute
	mostPreviews    = 100 // previews that wait for confirmation; one more replaces the oldest
)

// preview says what a change would do.
type preview struct {
	ID           string   `json:"preview_id"`
	Command      string   `json:"command"`
	Server       string   `json:"server"`
	Cluster      string   `json:"cluster"`
	About        string   `json:"about"` // the thing that changes; with its id, if its name can be reused
	Changes      []change `json:"changes"`
	Consequences []string `json:"consequences,omitempty"` // their numbers may vary, so confirm does not compare them

	line       line                                    // the command that makes the change
	streamETag string                                  // of the stream that it is about, if any
	again      func(context.Context) (*preview, error) // makes the same preview for the current state
	expires    time.Time
}

// change is one value before and after. They can be equal.
type change struct {
	Field  string `json:"field"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// planner checks a change, and returns its line, About, Changes and Consequences. It changes nothing.
type planner func(context.Context, *cli.Connection, arguments) (*preview, error)

// previews has the previews that wait for their confirmation.
type previews struct {
	changing sync.Mutex // held from the check of a preview to the end of its change

	mu      sync.Mutex // guards waiting
	waiting []*preview // the oldest first
}

// add gives p its id, and keeps it.
func (all *previews) add(p *preview, now time.Time) {
	all.mu.Lock()
	defer all.mu.Unlock()
	p.ID = rand.Text()
	p.expires = now.Add(previewLifetime)
	all.waiting = append(slices.Delete(all.waiting, 0, max(0, len(all.waiting)+1-mostPreviews)), p)
}

// take removes the preview with this id and command, and returns it.
func (all *previews) take(id, command string, now time.Time) (*preview, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	i := slices.IndexFunc(all.waiting, func(p *preview) bool { return p.ID == id })
	switch {
	case i < 0:
		return nil, staleError("this session has no such preview, or it is used up")
	case now.After(all.waiting[i].expires):
		return nil, staleError("the preview has expired")
	case all.waiting[i].Command != command:
		return nil, staleError("the command is not that of the preview")
	}
	p := all.waiting[i]
	all.waiting = slices.Delete(all.waiting, i, i+1)
	return p, nil
}

func staleError(why string) error {
	return &problem.Error{ID: explain.StalePreview, What: unchanged, Err: errors.New(why)}
}

// previewTool returns the run function of a tool that calls plan, and stores the preview for confirm.
func previewTool(plan planner) func(context.Context, *server, arguments) *answer {
	return func(ctx context.Context, s *server, in arguments) *answer {
		look := func(ctx context.Context) (*preview, error) {
			cn := s.connection()
			p, err := plan(ctx, cn, in)
			if err == nil {
				p.Command = p.line.String()
				p.Server = cn.Address()
				p.Cluster = cn.Cluster
			}
			return p, err
		}
		p, err := look(ctx)
		if err != nil {
			return &answer{err: err}
		}
		p.again = look
		s.previews.add(p, time.Now())
		return &answer{result: valueOf(p)}
	}
}

// confirm makes the change of a preview, if a new preview shows the same. Only a stream has an ETag, with which the
// change also fails if another one comes between that check and the command.
func confirm(ctx context.Context, s *server, in arguments) *answer {
	s.previews.changing.Lock()
	defer s.previews.changing.Unlock()
	p, err := s.previews.take(in.text("preview_id"), in.text("command"), time.Now())
	if err != nil {
		return &answer{err: err}
	}
	now, err := p.again(ctx)
	if err != nil {
		return &answer{err: err}
	}
	changed := &answer{err: staleError(p.About + " has changed since the preview")}
	sameThing := now.Cluster == p.Cluster && now.About == p.About
	if !sameThing || now.Command != p.Command || !slices.Equal(now.Changes, p.Changes) {
		return changed
	}
	a := s.run(ctx, p.line, options{streamETag: now.streamETag})
	if failed, ok := errors.AsType[*problem.Error](a.err); ok && failed.ID == explain.ETagMismatch {
		return changed
	}
	a.omit = []string{"result.partitions"}
	return a
}
