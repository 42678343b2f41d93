package main

import (
	"github.com/spf13/cobra"
)

const completionLong = `Print the completion script for a shell. The script completes commands and flags, the names
and subjects of streams, the numbers of nodes, the names of contexts, and error numbers.

To install completion for every new shell:
  bash        tidewire completion bash > ~/.local/share/bash-completion/completions/tidewire
              (needs the package bash-completion)
  zsh         tidewire completion zsh > "${fpath[1]}/_tidewire"
              (needs "autoload -U compinit; compinit" in ~/.zshrc)
  fish        tidewire completion fish > ~/.config/fish/completions/tidewire.fish
  PowerShell  tidewire completion powershell >> $PROFILE

To use completion only in this shell:
  bash, zsh   source <(tidewire completion bash), or zsh instead of bash
  fish        tidewire completion fish | source`

// explainCompletion replaces the help of cobra's completion command with instructions for installing it.
func explainCompletion(root *cobra.Command) {
	for _, c := range root.Commands() {
		if c.Name() == "completion" {
			c.Short = "Print the completion script of a shell"
			c.Long = completionLong
			c.Example = "  source <(tidewire completion bash)"
		}
	}
}
