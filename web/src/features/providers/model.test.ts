import { expect, it } from 'vitest';
import type { Machine, MachinePlan } from '~/api/schema';
import { credentialsOf, destroyBlocked, monthlyText, priceText, rentedOf } from './model';

const price = { per_hour: 0.0076, per_month: 4.748, currency: 'EUR', includes_vat: true };

it('adds up prices, and shows no unknown price as zero', () => {
  expect(priceText(price, 3)).toBe('0.0228 EUR per hour, 14.24 EUR per month, with VAT');
  expect([priceText(null, 3), monthlyText(null)]).toEqual(['Price unknown', 'Price unknown']);
});

it('orders only a plan that is available, at the price shown', () => {
  const plans = [
    { name: 'a', price },
    { name: 'b', price: null },
    { name: 'c', price, unavailable: 'sold out' },
  ] as MachinePlan[];
  const order = (plan: string) => rentedOf({ provider: 'hz', region: 'fsn1', plan }, plans).order;
  expect(order('a')).toEqual({ provider: 'hz', region: 'fsn1', plan: 'a', price_per_month: 4.748 });
  expect(order('b')).toEqual({ provider: 'hz', region: 'fsn1', plan: 'b' });
  expect([order('c'), order('d')]).toEqual([undefined, undefined]);
});

it('destroys only recorded machines without a host', () => {
  const machines = [
    { status: 'no_host' },
    { status: 'missing' },
    { status: 'idle', host: 'a' },
    { status: 'foreign' },
    { status: 'creating' },
  ] as Machine[];
  expect(machines.map((m) => destroyBlocked(m) === undefined)).toEqual([
    true,
    true,
    false,
    false,
    false,
  ]);
});

it('sends only the credentials of the chosen type', () => {
  const entered = { token: ' t ', access_key: 'a', secret_key: '' };
  expect([credentialsOf('hetzner', entered), credentialsOf('ec2', entered)]).toEqual([
    { token: 't' },
    { access_key: 'a' },
  ]);
});
