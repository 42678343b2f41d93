// Package examine has the commands that look for problems and change nothing: forecast, health, log, top and why.
package examine
