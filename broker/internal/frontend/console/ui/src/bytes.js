// Keys and values are any bytes. These functions show them as text, JSON or hex.

// fromBase64 uses a loop, because Uint8Array.from is many times slower for a large value.
export function fromBase64(text) {
  const chars = atob(text)
  const bytes = new Uint8Array(chars.length)
  for (let i = 0; i < bytes.length; i++) bytes[i] = chars.charCodeAt(i)
  return bytes
}

export const toBase64 = (bytes) => btoa(Array.from(bytes, (b) => String.fromCharCode(b)).join(''))
export const fromText = (text) => new TextEncoder().encode(text)

// fromHex reads pairs of digits, with or without spaces.
export function fromHex(text) {
  const digits = text.replace(/\s/g, '')
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2) throw new Error('hex needs two digits for each byte, such as 00 ff 1a')
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16))
}

// asText returns null unless the bytes are UTF-8 without control characters, except for tabs and the ends of lines. If the bytes were cut,
// the last character may be incomplete.
export function asText(bytes, cut = false) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: cut })
    return /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? null : text
  } catch {
    return null
  }
}

// asJSON returns the bytes as indented JSON, or null. It changes only the spaces: JSON.stringify would round large numbers.
export function asJSON(bytes) {
  const text = asText(bytes)
  try {
    JSON.parse(text ?? '')
  } catch {
    return null
  }
  let depth = 0
  const line = () => `\n${'  '.repeat(Math.min(depth, 40))}`
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') depth++
    if (token === '}' || token === ']') depth--
    if (token === '{' || token === '[' || token === ',') return token + line()
    if (token === '}' || token === ']') return line() + token
    if (token === ':') return ': '
    return token[0] === '"' ? token : token.replace(/\s/g, '')
  })
}

const pairs = (bytes) => Array.from(bytes, (b) => b.toString(16).padStart(2, '0')).join(' ')

// asHex writes lines with a position, so many bytes, and their ASCII.
export function asHex(bytes, width) {
  const lines = []
  for (let at = 0; at < bytes.length; at += width) {
    const part = bytes.subarray(at, at + width)
    const ascii = Array.from(part, (b) => (b >= 32 && b < 127 ? String.fromCharCode(b) : '.')).join('')
    lines.push(`${at.toString(16).padStart(6, '0')}  ${pairs(part).padEnd(3 * width - 1)}  ${ascii}`)
  }
  return lines.join('\n')
}

// brief writes bytes in base64 as text if they are text, and otherwise in hex.
export function brief(base64, cut = false) {
  const bytes = fromBase64(base64)
  return (asText(bytes, cut) ?? `hex ${pairs(bytes)}`) + (cut ? '…' : '')
}
