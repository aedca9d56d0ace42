import { expect, it } from 'vitest';
import { timesOf } from './times';

it('reads times of both clocks', () => {
  expect(timesOf('03:30, 3am; 4:15 PM 12am 12pm 13pm,')).toEqual([
    '03:30',
    '03:00',
    '16:15',
    '00:00',
    '12:00',
    '13pm',
  ]);
});

it('reads hours, ranges and words, so that the week grid shows them', () => {
  expect(timesOf('3, 22-1')).toEqual(['03:00', '22:00', '23:00', '00:00', '01:00']);
  expect(timesOf('Noon midnight')).toEqual(['12:00', '00:00']);
  expect(timesOf('3, 5pm 24')).toEqual(['3', '17:00', '24']);
});
