import { expect, it } from 'vitest';
import { bodyOf, hasUnreadableDays, placesText, shortened } from './model';

const places = ['local', 'far'];

it('stops only text that is no whole number', () => {
  const stops = (local: number | string) => hasUnreadableDays({ places, days: { local } });
  expect(['-', 1.5, '', 0, 36_501].map(stops)).toEqual([true, true, false, false, false]);
});

it('says nothing of one storage, or of one that is not chosen', () => {
  expect(hasUnreadableDays({ places: ['local'], days: { local: '-' } })).toBe(false);
  expect(bodyOf({ places: ['local'], days: { local: 7 } })).toEqual({});
  expect(bodyOf({ places, days: { local: 7, far: '', gone: 3 } })).toEqual({ local: 7 });
});

it('says where copies are kept, and how long', () => {
  expect(placesText(places, { local: 7 })).toBe('local for 7 days, far');
  expect(placesText(['local'], { local: 1 })).toBe('local for 1 day');
  expect(placesText(['constructor'], {})).toBe('constructor');
  expect(placesText(places, undefined)).toBe('local, far');
});

it('knows where less is kept than before', () => {
  expect([
    shortened(places, {}, { local: 7 }),
    shortened(places, { local: 7 }, { local: 3 }),
    shortened(places, { local: 7 }, { local: 9 }),
    shortened(places, { local: 7 }, { local: '' }),
  ]).toEqual([true, true, false, false]);
});
