/**
 * withIDs gives each item of a list that the node updates an id for Preact. Without one, an element that the user has opened,
 * selected or focused shows another item after the update.
 * @template Item
 * @param {Item[]} items
 * @param {(item: Item) => string} nameOf what stays the same while the item exists; items with one name are numbered
 * @returns {(Item & {id: string})[]}
 */
export function withIDs(items, nameOf) {
  const seen = new Map()
  return items.map((item) => {
    const name = nameOf(item)
    seen.set(name, (seen.get(name) ?? 0) + 1)
    return { ...item, id: `${seen.get(name)} ${name}` }
  })
}
