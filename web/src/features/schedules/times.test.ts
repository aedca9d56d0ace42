import { expect, it } from 'vitest';
import { timesOf } from './times';

it('reads times of both clocks', () => {
  expect(timesOf('03:30, 3am; 4:15 PM 12am 12pm 13pm,')).toEqual(['03:30', '03:00', '16:15', '00:00', '12:00', '13pm']);
});
