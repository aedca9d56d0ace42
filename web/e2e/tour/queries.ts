import { fill, see, type Step, type Stop } from './guide';

const ACTIVITY = 'clusters/shop/activity';
const QUERIES = `${ACTIVITY}?view=queries`;

const openQuery: Step = (page) =>
  page
    .getByRole('row', { name: /AS spent/ })
    .filter({ hasNotText: /EXPLAIN|PREPARE/ })
    .getByRole('button', { name: 'Trend and plan' })
    .click();
const openInterval: Step = (page) =>
  page
    .getByRole('row', { name: /AS earlier/ })
    .filter({ hasNotText: /EXPLAIN|PREPARE/ })
    .getByRole('button', { name: 'Trend and plan' })
    .click();
const scrollTo =
  (text: string | RegExp): Step =>
  (page) =>
    page.getByText(text).first().scrollIntoViewIfNeeded();

/** They need the cluster and the queries of slow-queries.test.ts, which visits them as each role. */
export const QUERY_PAGES: Stop[] = [
  ['top-queries', QUERIES, see('Trend and plan')],
  ['query-trend', QUERIES, openQuery, see(/^\d+ calls in this period/)],
  ['query-plan', QUERIES, openQuery, 'Show plan', scrollTo('Costliest step')],
  ['query-values', QUERIES, openInterval, 'Show plan', scrollTo(/This plan needs/)],
  ['indexes', `${ACTIVITY}?view=indexes`, see('Large tables that are scanned')],
];

export const ADMIN_QUERY_PAGES: Stop[] = [
  [
    'query-refused',
    QUERIES,
    openQuery,
    (page) => page.getByText('Use another text').click(),
    fill('Statement', 'SELECT 1; DELETE FROM orders'),
    'Show plan',
    scrollTo(/cannot plan this query/),
  ],
];
