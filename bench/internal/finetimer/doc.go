// Package finetimer sleeps more exactly than package time does.
package finetimer
