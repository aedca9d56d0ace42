// Where the files of the repository are in the rendered manual. All paths have forward slashes and start at either root.
import { posix, resolve } from 'node:path';

/** `cargo install` builds in a copy of `web`, and names the repository with this variable. */
export const ROOT = resolve(process.env.MANUAL_SOURCES ?? resolve(import.meta.dirname, '../..'));

export const TOP_PAGES = ['README.md', 'CHANGELOG.md', 'SECURITY.md', 'CONTRIBUTING.md'];

export const isPage = (source) => TOP_PAGES.includes(source) || /^docs\/.*\.md$/.test(source);

export const isDecision = (source) => source.startsWith('docs/decisions/');

/** A file that is no page is copied. Text gets the ending with which a browser shows it, and hidden folders lose their dot. */
export function outputOf(source) {
  if (source.endsWith('/')) return outputOf(`${source}README.md`);
  if (isPage(source))
    return source
      .toLowerCase()
      .replace(/^docs\//, '')
      .replace(/\breadme\.md$/, 'index.md')
      .replace(/\.md$/, '.html');
  const ending = /\.(png|svg|json|txt)$/.test(source) ? '' : '.txt';
  return `files/${source.replace(/^\./, '')}${ending}`;
}

/** The file that a link in a page leads to, and its anchor. It is `undefined` for a link to another server or within the page. */
export function targetOf(page, href) {
  if (/^([a-z]+:|#)/.test(href)) return undefined;
  const [, path, anchor] = /^([^#]*)(.*)$/.exec(href);
  return { source: posix.join(posix.dirname(page), decodeURIComponent(path)), anchor };
}

/** Links are relative, so that the same files work below any address, and in a folder without a server. */
export const linkBetween = (from, to) => posix.relative(`/${posix.dirname(from)}`, `/${to}`);
