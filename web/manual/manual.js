// The menu on a phone, and the search. It is no module, because a page that is opened from a folder cannot load those.
'use strict';

const ROOT = new URL('.', document.currentScript.src);
const RESULTS = 20;
const SYMPTOM_BOOST = 4;
const EXCERPT = 160;
/** People type these words in a question, but the section that answers it need not have them. */
const FILLERS = new Set(
  'a an the my our i we is are was has have do does how why what to of in on it s t'.split(' '),
);

const menu = document.querySelector('.menu');
const form = document.querySelector('[role=search]');
const input = form.querySelector('input');
const results = form.querySelector('.results');
const summary = form.querySelector('[role=status]');
const list = form.querySelector('ol');

const wordsOf = (text) => text.match(/[\p{L}\p{N}_]+/gu) ?? [];

/** A title such as "Leaving Mainstay" is found by "leave" too. Other verbs are the beginning of their form with "ing" anyway. */
function termsOf(word, field) {
  const term = word.toLowerCase();
  return (field === 'title' || field === 'page') && /...ing$/.test(term)
    ? [term, term.replace(/ing$/, 'e')]
    : term;
}

function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

function loadScript(name) {
  return new Promise((resolve, reject) => {
    const script = element('script', { src: new URL(name, ROOT) });
    script.addEventListener('load', resolve);
    script.addEventListener('error', reject);
    document.head.append(script);
  });
}

async function buildIndex() {
  await Promise.all([loadScript('minisearch.js'), loadScript('sections.js')]);
  const index = new MiniSearch({
    fields: ['title', 'page', 'text'],
    // A name such as node_down is found whole, and by its parts.
    tokenize: (text) =>
      wordsOf(text).flatMap((word) => (word.includes('_') ? [word, ...word.split('_')] : word)),
    processTerm: termsOf,
    searchOptions: { tokenize: wordsOf, prefix: true, boost: { title: 4 } },
  });
  await index.addAllAsync(
    window.manualSections.map((section, id) => ({ ...section, id })),
    { chunkSize: 100 },
  );
  return index;
}

let building;

/** The index is built at the first search. It is `undefined` if its files did not load, and the next search tries again. */
function loadIndex() {
  building ??= buildIndex().catch(() => (building = undefined));
  return building;
}

/** Sections with all words, or else with some of them or with similar ones. */
function find(index, query) {
  const spelled = query
    .replace(/\bcan['’]?t\b/gi, 'cannot')
    .replace(/\b(wo|does|do|is)n['’]?t\b/gi, 'not');
  const words =
    wordsOf(spelled)
      .filter((word) => !FILLERS.has(word.toLowerCase()))
      .join(' ') || query;
  // One word names a topic. Several words that a section on troubleshooting has are most likely a symptom.
  const boostDocument = (id) =>
    window.manualSections[id].weight *
    (words.includes(' ') && window.manualSections[id].url.startsWith('troubleshooting.html#')
      ? SYMPTOM_BOOST
      : 1);
  const exact = index.search(words, { combineWith: 'AND', boostDocument });
  return exact.length > 0 ? exact : index.search(words, { fuzzy: 0.2, boostDocument });
}

/** The text around the first word that was found, or its beginning if the title has one. Those words are marked. */
function excerpt(title, text, terms) {
  const found = new RegExp(`\\b(${terms.join('|')})\\b`, 'i');
  const start = found.test(title) ? 0 : text.lastIndexOf(' ', text.search(found) - EXCERPT / 4) + 1;
  const shown = `${start > 0 ? '…' : ''}${text.slice(start, start + EXCERPT)}${start + EXCERPT < text.length ? '…' : ''}`;
  return shown.split(found).map((part, n) => (n % 2 === 1 ? element('mark', {}, part) : part));
}

function result({ id, terms }) {
  const { url, page, title, text } = window.manualSections[id];
  const name = element('strong', {}, page === title ? page : `${page} › ${title}`);
  return element(
    'li',
    {},
    element(
      'a',
      { href: new URL(url, ROOT) },
      name,
      element('span', {}, ...excerpt(title, text, terms)),
    ),
  );
}

async function search() {
  results.hidden = input.value.trim() === '';
  if (list.childElementCount === 0) summary.textContent = 'Searching…';
  const index = await loadIndex();
  const hits = index ? find(index, input.value) : [];
  list.replaceChildren(...hits.slice(0, RESULTS).map(result));
  results.scrollTop = 0;
  if (!index)
    summary.textContent = 'The search could not be loaded. Check the connection, and type again.';
  else if (hits.length > RESULTS)
    summary.textContent = `The best ${RESULTS} of ${hits.length} results`;
  else summary.textContent = hits.length === 1 ? '1 result' : `${hits.length || 'No'} results`;
}

input.addEventListener('focus', search);
input.addEventListener('input', search);

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  await search();
  list.querySelector('a')?.click();
});

form.addEventListener('keydown', (event) => {
  const stops = [input, ...list.querySelectorAll('a')];
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (step) {
    event.preventDefault();
    stops[stops.indexOf(document.activeElement) + step]?.focus();
  } else if (event.key === 'Escape') {
    input.value = '';
    input.focus();
    results.hidden = true;
  }
});

document.addEventListener('keydown', (event) => {
  const isShortcut = event.key === '/' || (event.key === 'k' && (event.ctrlKey || event.metaKey));
  if (!isShortcut || event.target === input) return;
  event.preventDefault();
  input.select();
  input.focus();
});

document.addEventListener('click', ({ target }) => {
  if (!form.contains(target) || target.closest('a')) results.hidden = true;
  if (!target.closest('summary'))
    menu.setAttribute(
      'aria-expanded',
      target === menu && menu.getAttribute('aria-expanded') === 'false',
    );
});

// What scrolls sideways must be reachable with the keyboard.
for (const block of document.querySelectorAll('pre, table')) {
  if (block.scrollWidth > block.clientWidth) block.tabIndex = 0;
}

menu.hidden = false;
form.hidden = false;
