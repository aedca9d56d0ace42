import { expect, it } from 'vitest';
import { rebase } from './rebase';

it('keeps the edited fields, and takes the others from the server', () => {
  const base = { days: 7, hour: 3, limits: { rate: 1, parallel: 1 } };
  const edited = { days: 7, hour: 4, limits: { rate: 2, parallel: 1 } };
  const current = { days: 30, hour: 5, limits: { rate: 1, parallel: 8 } };
  expect(rebase(edited, base, current)).toEqual({
    days: 30,
    hour: 4,
    limits: { rate: 2, parallel: 8 },
  });
});

it('keeps what either side has added to a list or removed from it', () => {
  const base = ['kept', 'removed here', 'removed there'];
  const edited = ['kept', 'removed there', 'added here', 'added twice'];
  const current = ['kept', 'removed here', 'added there', 'added twice'];
  expect(rebase(edited, base, current)).toEqual([
    'kept',
    'added there',
    'added twice',
    'added here',
  ]);
});
