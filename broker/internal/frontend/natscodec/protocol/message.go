package protocol

import "io"

// AppendMessage appends MSG or HMSG for the subscription sid.
func AppendMessage(b []byte, sid string, subject, reply, head, data []byte) []byte {
	b = AppendMessageLine(b, sid, subject, reply, head, data)
	return append(append(append(b, head...), data...), "\r\n"...)
}

// AppendMessageLine appends the first line of a message. head, data and the end of a line have to follow.
func AppendMessageLine(b []byte, sid string, subject, reply, head, data []byte) []byte {
	if len(head) > 0 {
		b = append(b, 'H')
	}
	b = append(append(append(b, "MSG "...), subject...), ' ')
	b = append(append(b, sid...), ' ')
	if len(reply) > 0 {
		b = append(append(b, reply...), ' ')
	}
	if len(head) > 0 {
		b = append(AppendCount(b, len(head)), ' ')
	}
	return append(AppendCount(b, len(head)+len(data)), "\r\n"...)
}

// ReadMessage reads the bytes of a message from a server. args is what its line has after MSG or HMSG; the result refers to it.
// It calls admit, unless that is nil, with their number before it allocates them.
func ReadMessage(in io.Reader, args []byte, headers bool, admit func(bytes int) error) (o Operation, err error) {
	var f Fields
	count, sizes := f.Split(args), 1
	if headers {
		sizes = 2
	}
	if count != 2+sizes && count != 3+sizes {
		return o, ErrParser
	}
	o.Subject, o.SID = f[0], f[1]
	if count == 3+sizes {
		o.Reply = f[2]
	}
	total, ok := Number(f[count-1])
	head := int64(0)
	if headers && ok {
		head, ok = Number(f[count-2])
	}
	if !ok || head > total || total > MaxFrame {
		return o, ErrParser
	}
	if admit != nil {
		if err := admit(int(total)); err != nil {
			return o, err
		}
	}
	b := make([]byte, total+2)
	_, err = io.ReadFull(in, b)
	o.Head, o.Data = b[:head], b[head:total]
	return o, err
}
