// The navigation is the table under "Documentation" in the README, so that there is no second list of pages.
import { isDecision } from './paths.js';

/** The groups of folders follow the first rows of the table, which most readers need. */
const FIRST_FOLDER = 2;

/** A page that the table lacks, such as that of an engine, is listed under the name of its folder. */
export function navigation(pages) {
  const readme = pages.get('README.md');
  const rows = readme.rows.filter((row) => row.under === 'documentation');
  if (rows.length === 0)
    throw new Error(
      'README.md has no table under the heading "Documentation"; the navigation is made of it',
    );
  const sourceOf = (link) => (link.endsWith('/') ? `${link}README.md` : link);
  const listed = new Set(['README.md']);
  const isNew = (source) => pages.has(source) && !listed.has(source) && listed.add(source);
  const groups = rows.map((row) => ({
    name: row.name,
    sources: row.links.map(sourceOf).filter(isNew),
  }));
  groups[0].sources.unshift('README.md');
  for (const source of [...readme.links, ...pages.keys()].filter(
    (other) => !isDecision(other) && isNew(other),
  )) {
    const folder =
      /^docs\/(.+)\//.exec(source)?.[1].replace(/^./, (first) => first.toUpperCase()) ??
      groups[0].name;
    if (!groups.some((group) => group.name === folder))
      groups.splice(FIRST_FOLDER, 0, { name: folder, sources: [] });
    groups.find((group) => group.name === folder).sources.push(source);
  }
  return groups.map(({ name, sources }) => ({
    name,
    sources,
    pages: sources.map((source) => pages.get(source)),
  }));
}
