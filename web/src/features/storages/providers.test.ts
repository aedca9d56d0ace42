import { expect, it } from 'vitest';
import { providerBody, providerFaults, providers } from './providers';

const named = (title: string) => providers.find((p) => p.title === title)!;
const login = { name: 'far', bucket: 'backups', access_key: 'id', secret_key: 'secret' };
const ACCOUNT = '0123456789abcdef0123456789abcdef';

it.each([
  ['AWS', ' eu-central-1 ', 'https://s3.eu-central-1.amazonaws.com', 'eu-central-1'],
  ['AWS', 'cn-north-1', 'https://s3.cn-north-1.amazonaws.com.cn', 'cn-north-1'],
  [
    'Cloudflare R2',
    `https://${ACCOUNT}.r2.cloudflarestorage.com/backups`,
    `https://${ACCOUNT}.r2.cloudflarestorage.com`,
    'auto',
  ],
  [
    'Cloudflare R2',
    `${ACCOUNT}.eu.r2.cloudflarestorage.com`,
    `https://${ACCOUNT}.eu.r2.cloudflarestorage.com`,
    'auto',
  ],
  [
    'Backblaze B2',
    's3.us-west-004.backblazeb2.com',
    'https://s3.us-west-004.backblazeb2.com',
    'us-west-004',
  ],
  ['Hetzner', 'nbg1', 'https://nbg1.your-objectstorage.com', 'nbg1'],
  ['Other S3', 'http://minio:9000', 'http://minio:9000', undefined],
])('makes the address of %s from %s', (title, text, endpoint, s3_region) => {
  const draft = { ...login, endpoint: text };
  expect(providerFaults(named(title), draft)).toEqual({});
  expect(providerBody(named(title), draft)).toEqual({ ...login, kind: 's3', endpoint, s3_region });
});

it('refuses an address that is not the provider’s', () => {
  const fault = (title: string, endpoint: string) =>
    providerFaults(named(title), { ...login, endpoint })['endpoint'];
  expect(fault('AWS', 'Frankfurt')).toBe('Use the form eu-central-1, or choose “Other S3”.');
  expect(
    fault('Cloudflare R2', `https://${ACCOUNT}.r2.cloudflarestorage.com.example.org`),
  ).toBeDefined();
  expect(fault('Backblaze B2', 'api.backblazeb2.com')).toBeDefined();
  expect(fault('Hetzner', '')).toBe('Location is required.');
});

it('asks for four things of a bucket, and hides nothing that is required', () => {
  for (const { kind, fields } of providers) {
    if (kind === 's3')
      expect(fields.filter((f) => !f.advanced).map((f) => f.name)).toEqual([
        'endpoint',
        'bucket',
        'access_key',
        'secret_key',
      ]);
    expect(fields.filter((f) => f.advanced && f.required)).toEqual([]);
  }
});
