// Package manage has what operators see and do: the admin API, the console, health checks, metrics and forecasts.
package manage
