import { expect, it } from 'vitest';
import type { RehearsalResult, RehearsedCluster } from '~/api/schema';
import { checkLook, intervals, intervalText, nextAtHour, tallyText } from './rehearsals';

it('offers the usual intervals, and the one that is stored', () => {
  expect(intervals(null).map(intervalText)).toEqual(['Off', 'Daily', 'Weekly', 'Every 30 days']);
  expect([intervals(7), intervals(14)]).toEqual([
    [0, 1, 7, 30],
    [0, 1, 7, 14, 30],
  ]);
});

it('never begins a schedule in the past', () => {
  const now = new Date(2026, 10, 30, 3, 20).getTime();
  expect(nextAtHour(4, now)).toEqual(new Date(2026, 10, 30, 4));
  expect(nextAtHour(3, now)).toEqual(new Date(2026, 11, 1, 3));
});

it('counts the clusters by their result', () => {
  const tally = (...results: RehearsalResult[]) =>
    tallyText({ clusters: results.map((result) => ({ result }) as RehearsedCluster) });
  expect([tally('passed', 'failed', 'passed'), tally('skipped'), tally()]).toEqual([
    '2 clusters passed, 1 failed',
    '1 cluster skipped',
    'No clusters',
  ]);
});

it('does not count an optional check as failed', () => {
  const word = (ok: boolean, optional?: boolean) =>
    checkLook({ name: 'row_counts', detail: '', ok, optional }).word;
  expect([word(true), word(false, true), word(false)]).toEqual(['passed', 'not made', 'failed']);
});
