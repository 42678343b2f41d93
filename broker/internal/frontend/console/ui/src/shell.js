// The command lines that do what the console does, quoted for a POSIX shell.
import { asText, fromText } from './bytes.js'

const defaultServer = '127.0.0.1:7420'

const octal = (byte) => `\\${byte.toString(8).padStart(3, '0')}`

// quote leaves a word bare only if all its characters are on an allow list. It lets printf make control characters, as a terminal
// would act on them when the user pastes the command.
export function quote(word) {
  if (/^[A-Za-z0-9_@%+=:,./-]+$/.test(word)) return word
  return `'${word.replaceAll("'", "'\\''").replace(/[\0-\x09\x0b-\x1f\x7f\p{Bidi_Control}]/gu, (c) => `'"$(printf '${Array.from(fromText(c), octal).join('')}')"'`)}'`
}

// command writes a call of tidewire. flags is a list of [name, value]. The value true stands for a flag without a value; flags with false,
// undefined or '' are left out.
export function command(server, verb, args = [], flags = []) {
  const options = [...flags, ['server', server !== defaultServer && server]]
    .filter(([, value]) => value !== false && value !== undefined && value !== '')
    .flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, quote(String(value))]))
  const words = args.map(quote)
  const dashed = args.some((arg) => arg.startsWith('-')) // it would be taken for a flag
  return ['tidewire', verb, ...(dashed ? [...options, '--', ...words] : [...words, ...options])].join(' ')
}

// withServer adds the address of the node to a command line that the node has written. After "--", it would be no flag.
export function withServer(server, line) {
  const [start, ...operands] = line.split(' -- ')
  if (server === defaultServer || start.includes(' --server ') || start.startsWith('tidewire explain ')) return line
  return [`${start} --server ${quote(server)}`, ...operands].join(' -- ')
}

const mostArgument = 128 << 10 // bytes of one argument on Linux, with its final zero

// publishCommand passes a value that is not one line of text through printf, as an argument cannot hold every byte. The value is bytes or a
// File. For a file that the user has yet to choose, or to write because the value is too long for an argument, the command says FILE.
export function publishCommand(server, { subject, key, headers, value }) {
  const flags = [['key', key], ...headers.map((h) => ['header', `${h.name}=${h.value}`])]
  const whole = command(server, 'pub', [subject], [...flags, ['whole', true]])
  if (!(value instanceof Uint8Array) || value.length >= mostArgument) return `${whole} < ${quote(value?.name ?? 'FILE')}`
  const text = asText(value)
  if (text !== null && text !== '-' && !/[\r\n\t]/.test(text)) return command(server, 'pub', [subject, text], flags)
  const plain = (b) => b >= 32 && b < 127 && !'\\%'.includes(String.fromCharCode(b))
  const escaped = Array.from(value, (b, i) => {
    if (b === 10) return '\\n'
    return plain(b) && (i > 0 || b !== 45) ? String.fromCharCode(b) : octal(b)
  })
  return `printf ${quote(escaped.join(''))} | ${whole}`
}

// searchCommand reads what a search finds: with one command for each filter, and with jq for what `tidewire sub` cannot select.
// search has subject, key, text, partition and from; and offset or time if from says so. permitted replaces the filters.
export function searchCommand(server, stream, search, limit, permitted) {
  const several = stream.partitions > 1
  const conditions = [
    search.subject && !stream.subjects.includes(search.subject) && /[*>]/.test(search.subject) && `.stream == ${JSON.stringify(stream.name)}`,
    several && search.partition !== undefined && `.partition == ${search.partition}`,
    search.key && `.key == ${JSON.stringify(search.key)}`,
    search.text && `(if .encoding == "base64" then .value | @base64d else .value end | index(${JSON.stringify(search.text)}))`, // contains stops at a zero byte in jq 1.6
  ].filter(Boolean)
  const flags = []
  if (search.from === 'offset' && (several || conditions[0]?.startsWith('.stream'))) conditions.push(`.offset >= ${search.offset}`)
  else if (search.from === 'offset') flags.push(['from', `offset:${search.offset}`])
  else if (search.from === 'time') flags.push(['from', search.time])
  else if (search.from === 'newest' && !conditions.length) flags.push(['last', limit])
  flags.push(['no-follow', true], ['json', true])
  const select = conditions.length ? ` | jq -c ${quote(`select(${conditions.join(' and ')})`)}` : ''
  return (permitted ?? (search.subject ? [search.subject] : stream.subjects)).map((filter) => command(server, 'sub', [filter], flags) + select).join('\n')
}

// seekCommand takes a SeekConsumerRequest.
export function seekCommand(server, r) {
  const where = r.first ? 'first' : r.next ? 'next' : (r.time ?? `offset:${r.offset}`)
  return command(server, 'consumer seek', [r.consumer, where], [['stream', r.stream], ['partition', r.partition]])
}

// lettersCommand reads the dead letters of a queue.
export function lettersCommand(server, queue, subject) {
  const ours = `select(any(.headers[]?; .name == "Tidewire-Consumer" and .value == ${JSON.stringify(queue)}))`
  return `${command(server, 'sub', [subject], [['no-follow', true], ['json', true]])} | jq -c ${quote(ours)}`
}

// keysCommand lists the keys of a store that begin with a prefix.
export function keysCommand(server, store, prefix) {
  if (!prefix) return command(server, 'kv ls', [store])
  return `${command(server, 'kv ls', [store], [['json', true]])} | jq -r ${quote(`.[].key | select(startswith(${JSON.stringify(prefix)}))`)}`
}

// keyCommand calls a verb of `tidewire kv` with the bytes of a key. It returns null for a key with a zero byte, which no argument can hold.
export function keyCommand(server, verb, store, key) {
  const text = asText(key)
  if (text !== null) return command(server, verb, [store, text])
  if (key.includes(0)) return null
  const escaped = Array.from(key, (b) => (b === 10 ? `'\n'` : `"$(printf '${octal(b)}')"`)) // a shell drops a newline at the end of $(…)
  return `${command(server, verb)} -- ${quote(store)} ${escaped.join('')}`
}

const flagOf = (field) => field.replace(/[A-Z]/g, (c) => `-${c.toLowerCase()}`)

// streamCommand creates a stream with these settings of the form, or changes them if the stream exists. It then has the subjects in had.
export function streamCommand(server, name, { subjects, ...settings }, had) {
  const wanted = subjects?.split(' ').filter(Boolean) ?? had ?? []
  const flags = Object.entries(settings).map(([field, text]) => [flagOf(field), text.trim()])
  if (!had) return command(server, 'stream create', [name], [...wanted.map((s) => ['subject', s]), ...flags.filter(([flag, text]) => flag !== 'max-age' || !/^(none|0)$/.test(text))])
  return command(server, 'stream edit', [name], [
    ...wanted.filter((s) => !had.includes(s)).map((s) => ['add-subject', s]),
    ...had.filter((s) => !wanted.includes(s)).map((s) => ['remove-subject', s]),
    ...flags.map(([flag, text]) => [flag, text || (flag === 'max-age' ? 'none' : '0')]),
  ])
}
