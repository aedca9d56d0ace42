import { expect, it } from 'vitest';
import { headline, placeOf, summaryOf } from './model';

it('is good only if every check was made and nothing is open', () => {
  expect(summaryOf([])).toEqual({ tone: 'good', text: 'No open findings.' });
  expect(summaryOf([{ state: 'accepted' }])).toEqual({
    tone: 'good',
    text: 'No open findings. 1 finding accepted.',
  });
  expect(summaryOf([{ state: 'unknown' }])).toEqual({
    tone: 'unknown',
    text: 'No open findings. 1 check could not be made.',
  });
  expect(summaryOf([{ state: 'open' }, { state: 'open' }, { state: 'unknown' }]).tone).toBe('warn');
});

it('leads to the page of the cluster, the project or the installation', () => {
  expect(placeOf('no_allow_list', 'lab', 'shop')?.to).toBe('/p/lab/clusters/shop/access');
  expect(placeOf('no_offsite_storage', 'lab', 'lab')).toMatchObject({
    to: '/p/lab/storages',
    opens: 'open',
  });
  expect(placeOf('no_heartbeat', 'lab', 'installation')).toMatchObject({
    to: '/p/lab/alerts',
    opens: 'heartbeat',
  });
  expect(placeOf('control_plane_kit_not_saved', 'lab', 'installation')?.to).toBe(
    '/p/default/recovery',
  );
});

it('never counts a state or code of a later version as good', () => {
  const later = 'snoozed' as never;
  expect(summaryOf([{ state: later }]).tone).toBe('unknown');
  expect(headline({ state: later, title: 'No teapot', objects: [] } as never)).toBe(
    'Snoozed: No teapot',
  );
  expect(placeOf(later, 'lab', 'shop')).toBeUndefined();
});
