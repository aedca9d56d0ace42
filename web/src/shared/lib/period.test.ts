import { expect, it } from 'vitest';
import { periodQuery, readPeriod } from './period';

const now = Date.parse('2026-11-20T12:00');
const utc = (local: string) => new Date(local).toISOString();

it('reads a period in the zone of the browser, with an open end', () => {
  expect(readPeriod('2026-11-19T08:00', '2026-11-19T09:00', now)).toEqual({
    since: utc('2026-11-19T08:00'),
    until: utc('2026-11-19T09:00'),
  });
  for (const to of ['', '2026-11-21T00:00'])
    expect(readPeriod('2026-11-19T08:00', to, now)).toEqual({ since: utc('2026-11-19T08:00') });
});

it('names the field of a period that the server would refuse', () => {
  for (const from of ['', '0002-11-19T08:00', '2026-11-20T12:01'])
    expect(readPeriod(from, '', now)).toMatchObject({ field: 'from' });
  expect(readPeriod('2026-11-19T08:00', '2026-11-19T08:00', now)).toMatchObject({ field: 'to' });
});

it('prefers two moments to a range', () => {
  expect(periodQuery({})).toEqual({});
  expect(periodQuery({ range: '24h' })).toEqual({ since: '24h ago' });
  expect(periodQuery({ range: '24h', since: 'a', until: 'b' })).toEqual({ since: 'a', until: 'b' });
});
