import { expect, it } from 'vitest';
import { isLocal, reachOf } from './reach';

it.each(['127.0.0.1', '127.109.183.4', '::1', 'localhost'])(
  '%s is reached from the same server alone: no alarm',
  (host) => {
    expect(isLocal(host)).toBe(true);
    expect(reachOf(host, [])).toEqual({ tone: 'idle', text: 'Only this server can connect' });
  },
);

it.each(['0.0.0.0', '203.0.113.5', '::', '127.example.org', 'db.example'])(
  '%s without a list is open to all',
  (host) => {
    expect(reachOf(host, [])).toEqual({ tone: 'bad', text: 'Any IP address can connect' });
    expect(reachOf(host, [{ cidr: '10.0.0.0/8' }, { cidr: '0.0.0.0/0' }]).tone).toBe('bad');
  },
);

it('says how many may connect where there is a list', () => {
  expect(reachOf('0.0.0.0', [{ cidr: '10.0.0.0/8' }]).text).toBe(
    'Only 1 address or range can connect',
  );
  expect(reachOf('127.0.0.1', [{ cidr: '127.0.0.1/32' }, { cidr: '::/0' }]).text).toBe(
    'Only 2 addresses or ranges can connect',
  );
});
