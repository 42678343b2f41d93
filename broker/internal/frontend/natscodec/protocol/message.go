package protocol

import "io"

// AppendMessage appends MSG or HMSG for the subscription sid.
func AppendMessage(b []byte, sid string, subject, reply, head, data []byte) []byte {
	b = AppendMessageLine(b, sid, subject, reply, head, data)
	b = append(b, head...)
	b = append(b, data...)
	return append(b, "\r\n"...)
}

// AppendMessageLine appends the control line of a message. The caller appends head, data and "\r\n". The line is one of:
//
//	MSG <subject> <sid> [reply] <total bytes>
//	HMSG <subject> <sid> [reply] <header bytes> <total bytes>
func AppendMessageLine(b []byte, sid string, subject, reply, head, data []byte) []byte {
	if len(head) > 0 {
		b = append(b, 'H')
	}
	b = append(b, "MSG "...)
	b = append(append(b, subject...), ' ')
	b = append(append(b, sid...), ' ')
	if len(reply) > 0 {
		b = append(append(b, reply...), ' ')
	}
	if len(head) > 0 {
		b = append(AppendCount(b, len(head)), ' ')
	}
	return append(AppendCount(b, len(head)+len(data)), "\r\n"...)
}

// ReadMessage reads the payload of a MSG, or of an HMSG if headers is set. args is the rest of the control line after the
// verb, and the result aliases it. If admit is not nil, ReadMessage calls it with the payload's size before it allocates.
func ReadMessage(in io.Reader, args []byte, headers bool, admit func(bytes int) error) (o Operation, err error) {
	var f Fields
	count := f.Split(args)
	sizes := 1 // how many of the arguments are sizes
	if headers {
		sizes = 2
	}
	if count != 2+sizes && count != 3+sizes {
		return o, ErrParser
	}
	o.Subject = f[0]
	o.SID = f[1]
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
	b := make([]byte, total+2) // with the final "\r\n"
	_, err = io.ReadFull(in, b)
	o.Head = b[:head]
	o.Data = b[head:total]
	return o, err
}
