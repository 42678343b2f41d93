package main

import (
	"fmt"
	"slices"
	"strings"
)

// baseName is the system that runs a second build of Tidewire.
const baseName = "tidewire-base"

// chooseCases returns the cases that match pattern, and the events in a list. With neither, it returns the usual cases.
// The events are among those, unless the run is quick or only for some number of nodes.
func chooseCases(pattern, list string, all, quick bool, nodes int) (cases []*Case, err error) {
	if pattern != "" || list == "" {
		if cases, err = casesLike(pattern, all, nodes); err != nil {
			return nil, err
		}
	}
	if list == "" {
		if pattern != "" || quick || nodes != 0 {
			return cases, nil
		}
		list = "all"
	}
	more, err := eventCases(list)
	return append(cases, more...), err
}

// chooseSystems leaves only some systems in the cases, and returns the cases that still have one. list has their names,
// separated by commas, or is "all". With base, the second build runs beside each entry of tidewire.
func chooseSystems(cases []*Case, list string, base bool) (chosen []*Case, err error) {
	names := strings.Split(list, ",")
	for _, name := range names {
		if _, err := systemNamed(name); err != nil && list != "all" {
			return nil, err
		}
	}
	choose := func(all []Entry) (entries []Entry) {
		for _, e := range all {
			if list == "all" || slices.Contains(names, e.System) {
				entries = append(entries, e)
			}
			if base && e.System == "tidewire" {
				entries = append(entries, Entry{System: baseName, Client: e.Client})
			}
		}
		return entries
	}
	for _, c := range cases {
		c.Entries, c.Then = choose(c.Entries), slices.Clone(c.Then)
		for i := range c.Then {
			c.Then[i].Entries = choose(c.Then[i].Entries)
		}
		if len(c.Entries) > 0 {
			chosen = append(chosen, c)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("none of the chosen cases measures %s", list)
	}
	return chosen, nil
}

// judges reports whether the row measures the systems that a goal compares.
func (r *Row) judges(g Goal) bool {
	mine, err := r.mine()
	return err == nil && (g.Than == "" || g.Than != mine.System && r.clients(g.Than) > 0)
}
