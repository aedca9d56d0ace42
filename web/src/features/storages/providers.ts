import type { AddStorage } from '~/api/schema';
import { addable, bodyOf, faults, type Draft, type Field, type StorageForm } from './model';

/** A choice in the dialog that adds a storage: a provider of S3, or a kind of storage. */
export interface Provider extends StorageForm {
  /** Makes the address of the bucket from the text in the field `endpoint`, if that text is valid. */
  locate?: (text: string) => Pick<AddStorage, 'endpoint' | 's3_region'> | undefined;
}

const s3Fields = addable.find((form) => form.kind === 's3')?.fields ?? [];

/** The fields of S3 that a known provider needs, with the provider's own words. */
function fieldsWith(own: Partial<Record<Field['name'], Partial<Field>>>): Field[] {
  const needless = ['session_token', 's3_region', 'path_style', 'ca'];
  return s3Fields
    .filter((f) => own[f.name] || !needless.includes(f.name))
    .map((f) => ({ ...f, ...own[f.name] }));
}

const AWS: Provider = {
  kind: 's3',
  title: 'AWS',
  says: 'A bucket of Amazon S3.',
  fields: fieldsWith({
    endpoint: { label: 'Region', help: 'The region of the bucket', placeholder: 'eu-central-1' },
    session_token: {},
  }),
  locate: (region) =>
    /^[a-z]{2}(-[a-z]+)+-\d+$/.test(region)
      ? {
          endpoint: `https://s3.${region}.amazonaws.com${region.startsWith('cn-') ? '.cn' : ''}`,
          s3_region: region,
        }
      : undefined,
};

const R2: Provider = {
  kind: 's3',
  title: 'Cloudflare R2',
  says: 'Create an API token for the bucket with “Object Read & Write”.',
  fields: fieldsWith({
    endpoint: {
      help: 'Shown as “S3 API” in the settings of the bucket',
      placeholder: 'https://ACCOUNT_ID.r2.cloudflarestorage.com',
    },
  }),
  locate: (text) => {
    // A jurisdiction may follow the account, and Cloudflare shows the address with the bucket.
    const host =
      /^(?:https:\/\/)?([0-9a-f]{32}(?:\.[a-z]+)?\.r2\.cloudflarestorage\.com)(?:\/|$)/.exec(
        text,
      )?.[1];
    return host ? { endpoint: `https://${host}`, s3_region: 'auto' } : undefined;
  },
};

const B2: Provider = {
  kind: 's3',
  title: 'Backblaze B2',
  says: 'Create an application key. The master key does not work.',
  fields: fieldsWith({
    endpoint: {
      help: 'Shown with the bucket on the page “Buckets”',
      placeholder: 's3.us-west-004.backblazeb2.com',
    },
    access_key: { label: 'Key ID' },
    secret_key: { label: 'Application key' },
  }),
  locate: (text) => {
    const region = /^(?:https:\/\/)?s3\.([a-z0-9-]+)\.backblazeb2\.com\/?$/.exec(text)?.[1];
    return region
      ? { endpoint: `https://s3.${region}.backblazeb2.com`, s3_region: region }
      : undefined;
  },
};

const HETZNER_LOCATIONS = [
  { value: '', label: 'Choose a location' },
  { value: 'fsn1', label: 'Falkenstein (fsn1)' },
  { value: 'nbg1', label: 'Nuremberg (nbg1)' },
  { value: 'hel1', label: 'Helsinki (hel1)' },
];

const HETZNER: Provider = {
  kind: 's3',
  title: 'Hetzner',
  says: 'A bucket of Hetzner Object Storage. For a Storage Box, choose SFTP or Borg.',
  fields: fieldsWith({
    endpoint: { label: 'Location', help: 'The location of the bucket', options: HETZNER_LOCATIONS },
  }),
  locate: (location) => ({
    endpoint: `https://${location}.your-objectstorage.com`,
    s3_region: location,
  }),
};

export const providers: readonly [Provider, ...Provider[]] = [
  AWS,
  R2,
  B2,
  HETZNER,
  ...addable.map((form) => (form.kind === 's3' ? { ...form, title: 'Other S3' } : form)),
];

const placeIn = (draft: Draft) => draft['endpoint']?.trim() ?? '';

/** Returns an error for each invalid field. */
export function providerFaults({ fields, locate }: Provider, draft: Draft): Draft {
  const found = faults(fields, draft);
  if (!locate || found['endpoint'] || locate(placeIn(draft))) return found;
  return {
    ...found,
    endpoint: `Use the form ${fields.find((f) => f.name === 'endpoint')?.placeholder}, or choose “Other S3”.`,
  };
}

export const providerBody = ({ kind, fields, locate }: Provider, draft: Draft): AddStorage => ({
  ...bodyOf(kind, fields, draft),
  ...locate?.(placeIn(draft)),
});
