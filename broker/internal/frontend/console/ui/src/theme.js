// The colours follow the system, unless the user has chosen light or dark ones.
import { useEffect, useState } from 'preact/hooks'

const key = 'tidewire.theme'

// useTheme returns system, light or dark, and a function that changes it. The window gets the event "theme" when the colours have changed.
export function useTheme() {
  const [theme, setTheme] = useState(() => localStorage.getItem(key) ?? 'system')
  useEffect(() => {
    const system = matchMedia('(prefers-color-scheme: dark)')
    const apply = () => {
      document.documentElement.dataset.theme = theme
      dispatchEvent(new Event('theme'))
    }
    apply()
    system.addEventListener('change', apply)
    return () => system.removeEventListener('change', apply)
  }, [theme])
  return [theme, (chosen) => {
    localStorage.setItem(key, chosen)
    setTheme(chosen)
  }]
}
