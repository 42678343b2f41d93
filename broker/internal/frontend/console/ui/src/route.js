// The place in the console is in the fragment of the URL, such as #/records?stream=orders, so that a link leads to it.
import { useEffect, useState } from 'preact/hooks'

// href returns the link to a page. It leaves out empty parameters.
export function href(page, params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value !== '' && value !== undefined)).toString()
  return `#/${page}${query && '?'}${query}`
}

export const go = (page, params) => (location.hash = href(page, params))

function current() {
  const [, page, query] = /^#?\/?([^?]*)\??(.*)$/.exec(location.hash)
  return { page: page || 'overview', params: Object.fromEntries(new URLSearchParams(query)) }
}

export function useRoute() {
  const [route, setRoute] = useState(current)
  useEffect(() => {
    const changed = () => setRoute(current())
    addEventListener('hashchange', changed)
    changed()
    return () => removeEventListener('hashchange', changed)
  }, [])
  return route
}
