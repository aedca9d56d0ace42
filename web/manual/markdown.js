// Renders Markdown with GitHub's anchors, and reads the outline of a page. `env.source` is the page's path in the repository.
import Slugger from 'github-slugger';
import MarkdownIt from 'markdown-it';
import { linkBetween, outputOf, targetOf } from './paths.js';

/** On these pages, a code in the first cell of a row is an anchor. Alerts and findings link to it. */
const PAGES_WITH_CODES = ['docs/run/alerts.md', 'docs/run/doctor.md'];
/** On a phone, a table with a cell of more characters shows each row as a block. */
const SHORT_CELL = 50;

export const markdown = new MarkdownIt({ html: true }).disable('html_inline');

// Text in angle brackets is shown as it is written. Only comments are left out.
markdown.renderer.rules.html_block = (tokens, n) => {
  const text = tokens[n].content.replace(/<!--.*?-->/gs, '').trim();
  return text ? `<p>${markdown.utils.escapeHtml(text)}</p>\n` : '';
};

const textOf = (inline) =>
  inline.children.map((child) => (child.type === 'softbreak' ? ' ' : child.content)).join('');

const linksOf = (tokens) =>
  tokens
    .flatMap((token) => token.children ?? [])
    .filter((child) => ['link_open', 'image'].includes(child.type));

markdown.core.ruler.push('headings', ({ tokens }) => {
  const slugger = new Slugger();
  for (const [n, token] of tokens.entries()) {
    if (token.type === 'heading_open') token.attrSet('id', slugger.slug(textOf(tokens[n + 1])));
  }
});

markdown.core.ruler.push('links', ({ tokens, env }) => {
  for (const link of linksOf(tokens)) {
    const attribute = link.type === 'image' ? 'src' : 'href';
    link.meta = targetOf(env.source, link.attrGet(attribute));
    if (link.meta)
      link.attrSet(
        attribute,
        linkBetween(outputOf(env.source), outputOf(link.meta.source)) + link.meta.anchor,
      );
  }
});

markdown.core.ruler.push('tables', ({ tokens, env }) => {
  let table;
  let labels;
  let column;
  for (const [n, token] of tokens.entries()) {
    if (token.type === 'table_open') [table, labels] = [token, []];
    if (token.type === 'tr_open') column = 0;
    if (token.type === 'th_open') labels.push(textOf(tokens[n + 1]));
    if (token.type !== 'td_open') continue;
    const cell = tokens[n + 1];
    token.attrSet('data-label', labels[column]);
    if (textOf(cell).length > SHORT_CELL) table.attrSet('class', 'long');
    if (column === 0 && PAGES_WITH_CODES.includes(env.source)) {
      for (const code of cell.children.filter(isCode)) code.attrSet('id', code.content);
    }
    column += 1;
  }
});

const isCode = (child) =>
  child.type === 'code_inline' && /^[a-z\d]+(_[a-z\d]+)+$/.test(child.content);

/**
 * The title of a page, the files that it links to, and its sections for the search. A row with a code is a section too.
 * `rows` has the first cell and the linked files of each table row.
 */
export function outline(source, text) {
  const tokens = markdown.parse(text, { source });
  const sections = [];
  const rows = [];
  const files = (inlines) => linksOf(inlines).flatMap((link) => link.meta?.source ?? []);
  let heading = { text: '' };
  let section = heading;
  for (const [n, token] of tokens.entries()) {
    const before = tokens[n - 1]?.type;
    const isFirstCell = before === 'td_open' && tokens[n - 2].type === 'tr_open';
    if (before === 'heading_open') {
      heading = {
        level: tokens[n - 1].tag,
        anchor: tokens[n - 1].attrGet('id'),
        title: textOf(token),
        text: '',
      };
      sections.push(heading);
      section = heading;
      continue;
    }
    if (isFirstCell) rows.push({ under: heading.anchor, name: textOf(token), links: [] });
    if (before === 'td_open') rows.at(-1).links.push(...files([token]));
    const code = isFirstCell && token.children.find((child) => child.attrGet('id'));
    if (code) {
      section = { anchor: code.content, title: textOf(token), text: '' };
      sections.push(section);
    } else if (token.type === 'tr_close') {
      section = heading;
    } else if (['inline', 'fence'].includes(token.type)) {
      section.text += `${token.children ? textOf(token) : token.content} `;
    }
  }
  return {
    source,
    output: outputOf(source),
    title: sections[0]?.title ?? source,
    links: files(tokens),
    sections,
    rows,
  };
}
