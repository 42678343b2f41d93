package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// manCommand returns the hidden command that writes the manual pages for distribution packages.
func manCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:    "man DIR",
		Short:  "Write the manual pages into a directory",
		Args:   cobra.ExactArgs(1),
		Hidden: true,
		RunE: func(_ *cobra.Command, args []string) error {
			err := os.MkdirAll(args[0], 0o755)
			if err == nil {
				root.DisableAutoGenTag = true // leave out the date of generation, so that the pages are reproducible
				err = doc.GenManTree(root, &doc.GenManHeader{
					Title:   "TIDEWIRE",
					Section: "1",
					Source:  "Tidewire " + broker.Built,
					Manual:  "Tidewire",
				}, args[0])
			}
			if err != nil {
				return &problem.Error{
					ID:   explain.NotWritten,
					What: "the manual pages were not written to " + args[0],
					Err:  err,
				}
			}
			return nil
		},
	}
}
