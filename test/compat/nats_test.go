package compat

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// checkNATS checks the stream, the consumer and the bucket that a NATS client made.
func (f *fixture) checkNATS() {
	ask := f.dialNATS()
	type answer struct {
		Config struct {
			Description string
			MaxDeliver  int `json:"max_deliver"`
			History     int `json:"max_msgs_per_subject"`
		}
		State struct {
			Messages int
			Last     int `json:"last_seq"`
		}
		Message struct {
			Seq        int
			Data, Hdrs []byte
		}
	}
	api := func(subject, body string) (a answer) {
		_, data := ask("$JS.API."+subject, body)
		f.must(json.Unmarshal([]byte(data), &a))
		return a
	}
	stream := api("STREAM.INFO.events", "")
	f.same("the NATS stream", []any{stream.Config.Description, stream.State.Messages, stream.State.Last}, []any{"made by a NATS client", 10, 10})
	f.same("a setting of the NATS consumer", api("CONSUMER.INFO.events.reader", "").Config.MaxDeliver, 33)
	headers, data := ask("$JS.API.CONSUMER.MSG.NEXT.events.reader", `{"batch":1,"expires":30000000000}`)
	f.same("the next message of the NATS consumer", []any{data, strings.Contains(headers, "Origin: fixture")}, []any{"event 5", true})
	colour := api("STREAM.MSG.GET.KV_settings", `{"last_by_subj":"$KV.settings.colour"}`).Message
	f.same("a NATS key", []any{colour.Seq, string(colour.Data)}, []any{2, "blue"})
	size := api("STREAM.MSG.GET.KV_settings", `{"last_by_subj":"$KV.settings.size"}`).Message
	f.same("a NATS key is deleted", strings.Contains(string(size.Hdrs), "KV-Operation: DEL"), true)
	f.same("the history of the NATS bucket", api("STREAM.INFO.KV_settings", "").Config.History, 5)
}

// dialNATS connects to a node. The function that it returns sends a request, and returns the first answer.
func (f *fixture) dialNATS() func(subject, body string) (headers, data string) {
	conn := f.dial(f.nats[f.running()[0]])
	_, err := bufio.NewReader(conn).ReadString('\n') // INFO
	f.must(err)
	conn = f.secured(conn)
	const inbox = "_INBOX.VEeXxbq3fT0pM6zKcR1aLd"
	_, err = fmt.Fprintf(conn, "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\nSUB %s 1\r\n", inbox)
	f.must(err)
	in := bufio.NewReader(conn)
	return func(subject, body string) (headers, data string) {
		_, err := fmt.Fprintf(conn, "PUB %s %s %d\r\n%s\r\n", subject, inbox, len(body), body)
		f.must(err)
		for {
			line, err := in.ReadString('\n')
			f.must(err)
			words := strings.Fields(line)
			if words[0] == "-ERR" {
				f.t.Fatalf("%s: %s", subject, line)
			}
			if words[0] != "MSG" && words[0] != "HMSG" {
				continue
			}
			size, err := strconv.Atoi(words[len(words)-1])
			f.must(err)
			headerBytes := 0
			if words[0] == "HMSG" {
				headerBytes, err = strconv.Atoi(words[len(words)-2])
				f.must(err)
			}
			message := make([]byte, size+len("\r\n"))
			_, err = io.ReadFull(in, message)
			f.must(err)
			return string(message[:headerBytes]), string(message[headerBytes:size])
		}
	}
}
