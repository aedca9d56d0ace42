/** Opens a section of the manual in a new tab, so that the page keeps its state. Without a path there is no link. */
export function ManualLink({
  path,
  children = 'Help',
}: {
  path?: string | null;
  children?: string;
}) {
  return path ? (
    <a href={path} target="_blank" rel="noreferrer">
      {children}
    </a>
  ) : null;
}
