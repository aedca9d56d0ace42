// Renders docs/ and the pages at the top of the repository; see docs/development/dashboard.md.
// The pages are plain HTML: the Content-Security-Policy forbids inline scripts, and they must work
// from a folder when Mainstay does not start.
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { runnerImport } from 'vite';
import { markdown, outline } from './markdown.js';
import { navigation } from './navigation.js';
import { isDecision, isPage, linkBetween, outputOf, ROOT, TOP_PAGES } from './paths.js';

const DECISIONS = join('docs/decisions', 'README.md');

/** The text of every page by its path. The folder of decisions gets the list that GitHub shows for it. */
function readPages() {
  const manual = readdirSync(join(ROOT, 'docs'), { recursive: true }).map((name) => `docs/${name}`);
  const sources = [...TOP_PAGES, ...manual.filter(isPage).toSorted()];
  const texts = new Map(
    sources.map((source) => [source, readFileSync(join(ROOT, source), 'utf8')]),
  );
  const item = (source) =>
    `- [${outline(source, texts.get(source)).title}](${linkBetween(DECISIONS, source)})\n`;
  if (!texts.has(DECISIONS))
    texts.set(DECISIONS, `# Decisions\n\n${sources.filter(isDecision).map(item).join('')}`);
  return texts;
}

/** A script and not JSON, because a page that is opened from a folder cannot fetch. */
function searchData(pages) {
  const entries = pages.flatMap((page) =>
    page.sections.map((section, n) => ({
      url: n === 0 ? page.output : `${page.output}#${section.anchor}`,
      page: page.title,
      title: section.title,
      text: section.text.replace(/\s+/g, ' ').trim(),
      weight: weightOf(page.source) * (n === 0 ? 2 : 1),
    })),
  );
  return `window.manualSections = ${JSON.stringify(entries)};\n`;
}

/** Most readers run Mainstay, and few develop it or look for its history. */
const weightOf = (source) =>
  /^(docs\/(decisions|development|ARCHITECTURE|reference\/benchmarks)|CHANGELOG|CONTRIBUTING)/.test(
    source,
  )
    ? 0.25
    : 1;

/** The dashboard's colours. */
async function colours() {
  const { module: tokens } = await runnerImport(
    join(import.meta.dirname, '../src/app/theme/tokens.ts'),
  );
  const rule = (selector, dark) =>
    `${selector} {\n${Object.entries(tokens.variables(dark))
      .map(([name, value]) => `  ${name}: ${value};\n`)
      .join('')}}\n`;
  return rule(':root', false) + rule(":root[data-mantine-color-scheme='dark']", true);
}

export default async function configure(eleventy) {
  const texts = readPages();
  const pages = new Map([...texts].map(([source, text]) => [source, outline(source, text)]));
  const linked = new Set([...pages.values()].flatMap((page) => page.links));
  const files = [...linked].filter(
    (source) => !isPage(source) && !source.endsWith('/') && existsSync(join(ROOT, source)),
  );
  const addFile = (permalink, text) =>
    eleventy.addTemplate(`${permalink}.11ty.js`, () => text, { permalink });

  eleventy.setLibrary('md', markdown);
  eleventy.setNunjucksEnvironmentOptions({
    autoescape: true,
    throwOnUndefined: true,
    trimBlocks: true,
    lstripBlocks: true,
  });
  eleventy.addGlobalData('groups', navigation(pages));
  for (const [source, text] of texts) {
    const { title, output, sections } = pages.get(source);
    const headings = sections.filter((section) => section.level === 'h2');
    const root = '../'.repeat(output.split('/').length - 1);
    eleventy.addTemplate(source, text, {
      layout: 'page.njk',
      permalink: output,
      source,
      title,
      headings,
      root,
    });
  }
  addFile('colours.css', await colours());
  addFile('sections.js', searchData([...pages.values()]));
  // The Makefile includes these rules, to render the manual again when a linked file changes.
  if (process.env.MANUAL_DEPFILE)
    writeFileSync(
      process.env.MANUAL_DEPFILE,
      `web/manual/dist/index.html: ${files.join(' ')}\n${files.join(' ')}:\n`,
    );
  eleventy.addPassthroughCopy({
    'manual/{manual.css,manual.js}': '.',
    'public/{theme.js,favicon.svg}': '.',
    'node_modules/minisearch/dist/umd/index.js': 'minisearch.js',
    'node_modules/minisearch/LICENSE.txt': 'minisearch-license.txt',
    ...Object.fromEntries(
      files.map((source) => [relative('.', join(ROOT, source)), outputOf(source)]),
    ),
  });
  return {
    dir: { input: 'manual', includes: 'layouts', output: 'manual/dist' },
    templateFormats: ['md', 'njk', '11ty.js'],
    markdownTemplateEngine: false,
    pathPrefix: '/docs/',
  };
}
